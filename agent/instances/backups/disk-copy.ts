import { createCipheriv, randomBytes } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- the copy is in a private directory
import { constants, copyFile, open, type FileHandle } from "node:fs/promises";

import { pathOf, WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { SnapshotInterrupted } from "#agent/instances/drivers/snapshot-interrupted.ts";
import { dataBlocks } from "#agent/instances/storage/data-blocks.ts";
import { blockBatches } from "#shared/instances/block-ranges.ts";

const BLOCK_BYTES = 2 ** 20;
const ZEROS = Buffer.alloc(BLOCK_BYTES);
/** Leaves half of Node's thread pool to the rest of the agent. */
const CONCURRENT_READS = 2;
const NONCE = Buffer.alloc(12);

/** A copy of a sparse disk file that is being written. `update` brings it up to date, and writes only what has changed. */
export class DiskCopy implements AsyncDisposable {
  readonly #disk: WorkloadPath;
  readonly #source: FileHandle;
  readonly #path: string;
  readonly #key = randomBytes(16);
  /** By block of the copy, a fingerprint of its content. Blocks of zeros have none. */
  readonly #fingerprints = new Map<number, string>();

  private constructor(disk: WorkloadPath, source: FileHandle, path: string) {
    this.#disk = disk;
    this.#source = source;
    this.#path = path;
  }

  /** @param path A new file in a private directory. */
  static async open(disk: string, path: string): Promise<DiskCopy> {
    const file = WorkloadPath.entry(disk);
    if ((await file.stat()) === null)
      throw new SnapshotInterrupted("a disk is lost, or is created only at the next start");
    return new DiskCopy(file, await file.open(), path);
  }

  /** Whether the disk's path leads to another file by now. */
  async isReplaced(): Promise<boolean> {
    return (await this.#disk.stat())?.ino !== (await this.#source.stat()).ino;
  }

  /** Makes the copy a reflink, which takes no time. Returns false if the file system has none. */
  clone(): Promise<boolean> {
    return copyFile(pathOf(this.#source), this.#path, constants.COPYFILE_FICLONE_FORCE).then(
      () => true,
      () => false,
    );
  }

  /** Does the work of an `update` that finds nothing to write, which shows how long one takes. */
  measure(signal: AbortSignal): Promise<void> {
    return this.#scan([], signal, () => Promise.resolve());
  }

  async update(signal: AbortSignal, { syncs = false } = {}): Promise<void> {
    await using copy = await open(this.#path, constants.O_RDWR | constants.O_CREAT, 0o600);
    // A block that had data may have become a hole.
    await this.#scan(this.#fingerprints.keys(), signal, async (index, data, fingerprint) => {
      if (fingerprint === this.#fingerprints.get(index)) return;
      for (let done = 0; done < data.length;)
        done += (await copy.write(data, done, data.length - done, index * BLOCK_BYTES + done)).bytesWritten;
      if (fingerprint === undefined) this.#fingerprints.delete(index);
      else this.#fingerprints.set(index, fingerprint);
    });
    await copy.truncate((await this.#source.stat()).size);
    if (syncs) await copy.datasync();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#source.close();
  }

  /** Visits the source's blocks that are not holes, and those in `more`. */
  async #scan(
    more: Iterable<number>,
    signal: AbortSignal,
    visit: (index: number, data: Buffer, fingerprint: string | undefined) => Promise<void>,
  ): Promise<void> {
    const [written = []] = blockBatches(await dataBlocks(this.#source.fd, BLOCK_BYTES, signal), Infinity);
    const indexes = new Set([...written, ...more]).values();
    const readAll = async (): Promise<void> => {
      const buffer = Buffer.allocUnsafe(BLOCK_BYTES);
      for (const index of indexes) {
        signal.throwIfAborted();
        const { bytesRead } = await this.#source.read(buffer, 0, BLOCK_BYTES, index * BLOCK_BYTES);
        const data = buffer.subarray(0, bytesRead);
        await visit(index, data, this.#fingerprintOf(data));
      }
    };
    const results = await Promise.allSettled(Array.from({ length: CONCURRENT_READS }, readAll));
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }

  /** GMAC is several times faster than SHA-256. Its key and results stay secret, so no workload can cause a collision. */
  #fingerprintOf(data: Buffer): string | undefined {
    if (data.equals(ZEROS.subarray(0, data.length))) return undefined;
    const cipher = createCipheriv("aes-128-gcm", this.#key, NONCE).setAAD(data);
    cipher.final();
    return cipher.getAuthTag().toString("latin1");
  }
}
