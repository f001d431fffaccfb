import { createHash, type Hash } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- no workload can reach the image store
import { open, readdir, rename, rm, stat, utimes } from "node:fs/promises";
import { join } from "node:path";

import PQueue from "p-queue";

import { exists } from "#agent/instances/drivers/file-exists.ts";
import { usableBytes } from "#agent/instances/drivers/guest/image-cache.ts";
import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import { readDiskSpace, type DiskSpace } from "#agent/lib/files/disk-space.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { writeHashed } from "#agent/lib/files/write-hashed.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { FileChunk } from "#agent/ports/images.ts";
import type { ByteContent } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";

const TRANSFERS_MAX = 32;
const QUEUED_CHUNKS_MAX = 256;
/** A transfer that receives nothing for this long is discarded. */
const TRANSFER_IDLE_MS = 600_000;
const STORED = /^([\da-f]{64}|[\da-f]{128})(?:\.partial|\.coming)?$/;

interface Transfer {
  readonly size: number;
  readonly hash: Hash;
  written: number;
  activeAtMs: number;
}

/** A position in a file whose whole size is `size`. */
export type FilePosition = Omit<FileChunk, "data">;

interface Deps {
  readonly clock: Clock;
  readonly space?: (path: string) => Promise<DiskSpace>;
}

/** This host's image files, named by checksum. A file gets that name only once it is verified and on disk. */
export class ImageStore {
  readonly #deps: Deps;
  readonly #directory: string;
  readonly #transfers = new Map<string, Transfer>();
  readonly #writes = new PQueue({ concurrency: 1 });

  constructor(deps: Deps, directory: string) {
    this.#deps = deps;
    this.#directory = directory;
  }

  pathOf(checksum: string): string {
    return join(this.#directory, checksum);
  }

  has(checksum: string): Promise<boolean> {
    return exists(this.pathOf(checksum));
  }

  /** Returns null if this host lacks the file. */
  async sizeOf(checksum: string): Promise<number | null> {
    return (await this.has(checksum)) ? (await stat(this.pathOf(checksum))).size : null;
  }

  /** Appends consecutive chunks to a file, and returns whether it is complete. Bytes may be sent again. */
  async writeAll(checksum: string, { size, offset }: FilePosition, content: ByteContent): Promise<boolean> {
    let at = offset;
    for await (const bytes of content) {
      if (await this.#write(checksum, { size, offset: at }, bytes)) return true;
      at += bytes.length;
    }
    // An empty file has no chunks.
    return size === 0 && this.#write(checksum, { size, offset }, Buffer.alloc(0));
  }

  #write(checksum: string, position: FilePosition, bytes: Uint8Array): Promise<boolean> {
    if (this.#writes.size >= QUEUED_CHUNKS_MAX) throw refused("too many chunks are waiting for the disk");
    return this.#writes.add(async () => {
      if (!(await this.has(checksum))) return this.#append(checksum, position, bytes);
      // A new timestamp keeps an unused file until its image has been added.
      const now = new Date(this.#deps.clock.now());
      await utimes(this.pathOf(checksum), now, now);
      return true;
    });
  }

  /** Lists the files, finished or not, that were last written before a time. */
  async olderThan(atMs: number): Promise<readonly { readonly checksum: string; readonly path: string }[]> {
    const found = [];
    for (const name of await readdir(this.#directory).catch(() => [])) {
      const [, checksum] = STORED.exec(name) ?? [];
      const path = join(this.#directory, name);
      const mtimeMs = (await stat(path).catch(() => null))?.mtimeMs ?? Infinity;
      if (checksum !== undefined && mtimeMs < atMs) found.push({ checksum, path });
    }
    return found;
  }

  async remove(path: string): Promise<void> {
    await rm(path, { force: true });
  }

  async #append(checksum: string, { size, offset }: FilePosition, bytes: Uint8Array): Promise<boolean> {
    const partial = `${this.pathOf(checksum)}.partial`;
    const nowMs = this.#deps.clock.monotonicMs();
    for (const [other, { activeAtMs }] of this.#transfers)
      if (nowMs - activeAtMs > TRANSFER_IDLE_MS) await this.#discard(other);
    const known = this.#transfers.get(checksum);
    const transfer = known?.size === size || offset > 0 ? known : await this.#begin(checksum, size);
    if (transfer === undefined || offset > transfer.written) throw refused("the transfer was interrupted");
    if (offset + bytes.length > transfer.size) throw refused("the file is longer than announced");
    const fresh = bytes.subarray(transfer.written - offset);
    try {
      await using file = await open(partial, transfer.written === 0 ? "w" : "a", 0o600);
      await writeHashed(file, transfer.hash, fresh);
      transfer.written += fresh.length;
      transfer.activeAtMs = nowMs;
      if (transfer.written < transfer.size) return false;
      if (transfer.hash.digest("hex") !== checksum) throw refused("the content does not match the checksum");
      await file.sync();
      await rename(partial, this.pathOf(checksum));
      await syncDirectory(this.#directory);
    } catch (error) {
      await this.#discard(checksum);
      throw error;
    }
    this.#transfers.delete(checksum);
    return true;
  }

  async #begin(checksum: string, size: number): Promise<Transfer> {
    const { clock, space = readDiskSpace } = this.#deps;
    await this.#discard(checksum);
    if (this.#transfers.size >= TRANSFERS_MAX) throw refused("too many transfers are in progress");
    await makeDirectory(this.#directory, 0o700);
    const promised = [...this.#transfers.values()].reduce((sum, one) => sum + one.size - one.written, 0);
    if (promised + size > usableBytes(await space(this.#directory)))
      throw refused(`${this.#directory} lacks the space for ${Math.ceil(size / 2 ** 20)} MiB`);
    const transfer = { size, hash: createHash("sha256"), written: 0, activeAtMs: clock.monotonicMs() };
    this.#transfers.set(checksum, transfer);
    return transfer;
  }

  async #discard(checksum: string): Promise<void> {
    this.#transfers.delete(checksum);
    await rm(`${this.pathOf(checksum)}.partial`, { force: true });
  }
}

const refused = (reason: string) => new AppError("change_refused", { what: "store the file", reason });
