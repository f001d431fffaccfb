import type { FastifyRequest } from "fastify";

import { tagOf } from "#agent/api/wire.ts";

/** The data that cached responses derive from. */
export interface Source {
  /** Returns a string that changes whenever the data does. */
  readonly version: () => string;
  /** Counts frequent updates, which expensive responses may lag behind. */
  readonly news?: () => number;
}

interface Options {
  /** Serializes a value. */
  readonly toText: (value: unknown) => Buffer;
  /** Cache size limit. The newest entry is retained even if it exceeds the limit. */
  readonly bytesMax: number;
}

interface Made {
  readonly version: string;
  readonly news: number;
  /** Monotonic time until which changes of `updateCount` do not invalidate the entry. */
  readonly goodUntilMs: number;
  readonly text: Buffer;
}

/** Responses slower to build than this skip frequent updates, so rebuilding takes about a tenth of the time. */
const QUICK_MS = 20;

/** Returned when the client's ETag matches. */
export const UNCHANGED = Symbol("unchanged");

/**
 * Caches large serialized responses until their data changes, since many exporters and dashboards poll the same lists.
 */
export class KeptAnswers {
  readonly #source: Source;
  readonly #options: Options;
  /** Keyed by name, oldest first. */
  readonly #made = new Map<string, Made>();
  /** Lazily computed ETags. */
  readonly #tags = new WeakMap<Buffer, string>();
  #bytes = 0;

  constructor(source: Source, options: Options) {
    this.#source = source;
    this.#options = options;
  }

  /** Returns the serialized response. `build` returns a value or an already serialized buffer. */
  text(name: string, make: () => unknown): Buffer {
    const version = this.#source.version();
    const known = this.#made.get(name);
    if (known !== undefined && this.#isGood(known, version)) return known.text;
    const news = this.#source.news?.() ?? 0;
    const startMs = performance.now();
    const made = make();
    const text = Buffer.isBuffer(made) ? made : this.#options.toText(made);
    const endMs = performance.now();
    const tookMs = endMs - startMs;
    this.#forget(name);
    this.#made.set(name, {
      version,
      news,
      goodUntilMs: tookMs < QUICK_MS ? 0 : endMs + 10 * tookMs,
      text,
    });
    this.#bytes += text.length;
    for (const oldest of this.#made.keys()) {
      if (this.#bytes <= this.#options.bytesMax || oldest === name) break;
      this.#forget(oldest);
    }
    return text;
  }

  /**
   * Like `text`, with a content-based ETag for responses that the registry's ETag does not cover. Returns
   * `NOT_MODIFIED` on a match.
   */
  tagged(name: string, request: FastifyRequest, make: () => unknown): Buffer | typeof UNCHANGED {
    const text = this.text(name, make);
    const tag = this.#tags.get(text) ?? tagOf(text);
    this.#tags.set(text, tag);
    request.etag = tag;
    const has = request.headers["if-none-match"]?.split(",").map((one) => one.trim().replace(/^W\//, ""));
    return has?.includes(tag) === true ? UNCHANGED : text;
  }

  /** Returns whether a fresh entry is cached. */
  has(name: string): boolean {
    const known = this.#made.get(name);
    return known !== undefined && this.#isGood(known, this.#source.version());
  }

  #isGood(known: Made, version: string): boolean {
    const news = this.#source.news?.() ?? 0;
    return known.version === version && (known.news === news || performance.now() < known.goodUntilMs);
  }

  #forget(name: string): void {
    this.#bytes -= this.#made.get(name)?.text.length ?? 0;
    this.#made.delete(name);
  }
}
