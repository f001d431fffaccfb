import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import { open, readdir, rename, rm, stat } from "node:fs/promises";
import { basename, join } from "node:path";

import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { readDiskSpace, type DiskSpace } from "#agent/lib/files/disk-space.ts";
import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import { download } from "#agent/lib/outbound/download.ts";
import { raceAbort } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Image } from "#agent/ports/instances.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { IMPORT_RESERVE_BYTES, IMPORT_RESERVE_RATIO } from "#shared/lib/limits.ts";

const MIB = 1024 * 1024;
/** A download fails if it receives less than `PROGRESS_BYTES_MIN` within `STALLED_MS_MAX`. */
const PROGRESS_BYTES_MIN = 64 * 1024;
const STALLED_MS_MAX = 60_000;
const SPACE_CHECK_BYTES = 8 * MIB;
const DOWNLOAD_RETRY_MS = 10_000;

/** File names that the image cache creates: a checksum, or an unfinished download or disk. */
const CACHED = /^(?:[\da-f]{64}|[\da-f]{128}|[\da-f-]{36,128}\.coming)$/;

type SpaceUnder = (path: string) => Promise<DiskSpace>;

/** Provides this host's images. A remote image is downloaded on first use and cached while configured. */
export class ImageCache implements Disposable {
  readonly #clock: Clock;
  readonly #space: SpaceUnder;
  readonly #directory: string;
  /** Whether API users choose the URLs. */
  readonly #isUntrusted: boolean;
  readonly #shutdown = new AbortController();
  /** Image downloads in progress, keyed by checksum. */
  readonly #downloads = new Map<string, Promise<string>>();

  constructor(
    deps: { readonly clock: Clock; readonly space?: SpaceUnder },
    options: { readonly directory: string; readonly isUntrusted?: boolean },
  ) {
    this.#isUntrusted = options.isUntrusted ?? false;
    this.#clock = deps.clock;
    this.#space = deps.space ?? readDiskSpace;
    this.#directory = options.directory;
  }

  /** Removes unfinished downloads and all cached images but these. Files that an operator put there stay. */
  async retainOnly(images: readonly Image[]): Promise<void> {
    const desired = new Set(images.flatMap(({ checksum, source }) => [checksum, basename(source)]));
    for (const name of await readdir(this.#directory).catch(() => []))
      if (CACHED.test(name) && !desired.has(name))
        await rm(join(this.#directory, name), { force: true, recursive: true });
  }

  /** Returns a temporary path for converting an image to a disk. Leftovers are removed at the next agent start. */
  scratchFor(disk: string): string {
    return join(this.#directory, `${disk}.coming`);
  }

  [Symbol.dispose](): void {
    this.#shutdown.abort(new Error("the agent is shutting down"));
  }

  /** Returns the path of an image once it is available locally and its checksum is verified. */
  async find(image: Image, signal: AbortSignal): Promise<string> {
    const { source, checksum } = image;
    if (source.startsWith("/")) {
      await stat(source).catch((error: unknown) => {
        throw new Error(`the image ${source} cannot be read (${errorCode(error)})`);
      });
      if (checksum !== null)
        requireChecksum(image, await computeChecksum(checksum, createReadStream(source, { signal })));
      return source;
    }
    const key = checksum ?? "";
    const pending = this.#downloads.get(key) ?? this.#fetch(image, join(this.#directory, key));
    if (!this.#downloads.has(key)) {
      this.#downloads.set(key, pending);
      const retryDelay = pending.catch(() =>
        this.#clock.sleep(DOWNLOAD_RETRY_MS, this.#shutdown.signal).catch(() => undefined),
      );
      void retryDelay.then(() => this.#downloads.delete(key));
    }
    // Aborting cancels only this caller's wait. The download continues for other callers.
    signal.throwIfAborted();
    return raceAbort(pending, signal);
  }

  async #fetch(image: Image, path: string): Promise<string> {
    if ((await stat(path).catch(() => null)) !== null) return path;
    await makeDirectory(this.#directory, 0o700);
    const unfinished = `${path}.coming`;
    try {
      const chunks = this.#download(image.source, unfinished);
      requireChecksum(image, await computeChecksum(image.checksum ?? "", chunks));
      await rename(unfinished, path);
      await syncDirectory(this.#directory);
      return path;
    } finally {
      await rm(unfinished, { force: true });
    }
  }

  async *#download(url: string, path: string): AsyncGenerator<Uint8Array> {
    const stop = new AbortController();
    const stalled = new Error(
      `the server is not responding, or sends less than ${PROGRESS_BYTES_MIN} bytes a minute`,
    );
    const timer = setTimeout(() => stop.abort(stalled), STALLED_MS_MAX);
    const signal = AbortSignal.any([stop.signal, this.#shutdown.signal]);
    try {
      await using file = await open(path, "w", 0o600);
      const { body, bytes } = await download(url, signal, this.#isUntrusted);
      let [written, progressAt, checkAt] = [0, 0, 0];
      for await (const chunk of body as AsyncIterable<Uint8Array>) {
        if (written >= checkAt) {
          await this.#requireSpace(written, bytes);
          checkAt = written + SPACE_CHECK_BYTES;
        }
        await file.writeFile(chunk);
        written += chunk.length;
        if (written >= progressAt) {
          timer.refresh();
          progressAt = written + PROGRESS_BYTES_MIN;
        }
        yield chunk;
      }
      await file.sync();
    } catch (error) {
      const { message } = (signal.aborted ? signal.reason : error) as Error;
      throw new Error(`${redactImageSource(url)} cannot be fetched: ${message || errorCode(error)}`, {
        cause: error,
      });
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * Rejects if the download would use up the host's disk reserve. One of undeclared size may never end, so it is
   * limited to half of the usable space.
   */
  async #requireSpace(written: number, declared: number | null): Promise<void> {
    const usable = written + usableBytes(await this.#space(this.#directory));
    const limit = declared === null ? usable / 2 : usable;
    if ((declared ?? written) <= limit) return;
    const mib = Math.max(0, Math.floor(limit / MIB));
    throw new Error(
      `the image exceeds the ${mib} MiB available in ${this.#directory}; free up space there, or specify a local file`,
    );
  }
}

/** The free space that images may take: all but the host's reserve. */
export function usableBytes({ freeBytes, totalBytes }: DiskSpace): number {
  return freeBytes - Math.min(totalBytes * IMPORT_RESERVE_RATIO, IMPORT_RESERVE_BYTES);
}

/** Strips the query string from an image's URL, since it may contain a password. */
export function redactImageSource(source: string): string {
  return source.replace(/\?.*/, "");
}

/** Hashes an image with the SHA variant implied by the length of its expected checksum. */
async function computeChecksum(expected: string, chunks: AsyncIterable<Uint8Array>): Promise<string> {
  const hash = createHash(`sha${expected.length * 4}`);
  for await (const chunk of chunks) hash.update(chunk);
  return hash.digest("hex");
}

function requireChecksum({ source, checksum }: Image, found: string): void {
  if (found !== checksum)
    throw new Error(
      `${redactImageSource(source)} does not match the configured checksum; its checksum is ${found.slice(0, 16)}…`,
    );
}
