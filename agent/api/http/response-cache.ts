import { hash } from "node:crypto";

import type { FastifyRequest } from "fastify";

export interface CacheSource {
  /** Returns a string that changes whenever the data behind the cached responses does. */
  readonly version: () => string;
  /** Counts frequent data updates, which cached responses may lag behind if they are slow to build. */
  readonly updateCount?: () => number;
}

interface Options {
  readonly serialize: (value: unknown) => Buffer;
  /** Cache size limit. The newest entry is retained even if it exceeds the limit. */
  readonly bytesMax: number;
}

interface CacheEntry {
  readonly version: string;
  readonly updateCount: number;
  /** Monotonic time until which frequent updates (`updateCount`) do not invalidate the cached response. */
  readonly goodUntilMs: number;
  readonly text: Buffer;
}

/** Responses slower to build than this skip frequent updates, so rebuilding takes about a tenth of the time. */
const SLOW_BUILD_MS = 20;

export const NOT_MODIFIED = Symbol("unchanged");

/** Caches large serialized responses until their data changes: exporters and dashboards poll the same lists. */
export class ResponseCache {
  readonly #source: CacheSource;
  readonly #options: Options;
  /** Cached responses by name, oldest first. */
  readonly #entries = new Map<string, CacheEntry>();
  readonly #tags = new WeakMap<Buffer, string>();
  #bytes = 0;

  constructor(source: CacheSource, options: Options) {
    this.#source = source;
    this.#options = options;
  }

  /** Returns the serialized response. `build` returns a value or an already serialized buffer. */
  text(name: string, build: () => unknown): Buffer {
    const version = this.#source.version();
    const cached = this.#entries.get(name);
    if (cached !== undefined && this.#isFresh(cached, version)) return cached.text;
    const updateCount = this.#source.updateCount?.() ?? 0;
    const startMs = performance.now();
    const value = build();
    const text = Buffer.isBuffer(value) ? value : this.#options.serialize(value);
    const endMs = performance.now();
    const tookMs = endMs - startMs;
    this.#evict(name);
    this.#entries.set(name, {
      version,
      updateCount,
      goodUntilMs: tookMs < SLOW_BUILD_MS ? 0 : endMs + 10 * tookMs,
      text,
    });
    this.#bytes += text.length;
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= this.#options.bytesMax || oldest === name) break;
      this.#evict(oldest);
    }
    return text;
  }

  /**
   * Returns the serialized response, with a content-based ETag for responses that the registry's ETag does not cover.
   * Returns `NOT_MODIFIED` on a match.
   */
  withEtag(name: string, request: FastifyRequest, build: () => unknown): Buffer | typeof NOT_MODIFIED {
    const text = this.text(name, build);
    const tag = this.#tags.get(text) ?? contentEtag(text);
    this.#tags.set(text, tag);
    request.etag = tag;
    const has = request.headers["if-none-match"]?.split(",").map((one) => one.trim().replace(/^W\//, ""));
    return has?.includes(tag) === true ? NOT_MODIFIED : text;
  }

  has(name: string): boolean {
    const cached = this.#entries.get(name);
    return cached !== undefined && this.#isFresh(cached, this.#source.version());
  }

  #isFresh(cached: CacheEntry, version: string): boolean {
    const updateCount = this.#source.updateCount?.() ?? 0;
    return (
      cached.version === version &&
      (cached.updateCount === updateCount || performance.now() < cached.goodUntilMs)
    );
  }

  #evict(name: string): void {
    this.#bytes -= this.#entries.get(name)?.text.length ?? 0;
    this.#entries.delete(name);
  }
}

/** Returns a content hash ETag, for responses with data that the registry does not version. */
export function contentEtag(text: Buffer): string {
  return `"${hash("sha256", text, "base64url").slice(0, 22)}"`;
}
