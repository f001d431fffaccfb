import { hash } from "node:crypto";
import type { FileHandle } from "node:fs/promises";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { allocatedBlocks } from "#agent/instances/drivers/qemu/disk-extents.ts";
import { BLOCK_BYTES, type BlockRange } from "#shared/instances/block-ranges.ts";

/** Block-level access to a disk file. QEMU may be using it concurrently, and may have replaced it with anything. */
export class DiskFile implements AsyncDisposable {
  readonly #file: FileHandle;
  readonly blocks: number;

  private constructor(file: FileHandle, blocks: number) {
    this.#file = file;
    this.blocks = blocks;
  }

  /** Opens a VM's disk file for block-level access. The disk's size is in MiB. */
  static async open(
    disk: { readonly path: string; readonly size: number },
    mode: "read" | "write",
  ): Promise<DiskFile> {
    const file = await WorkloadPath.entry(disk.path).open(mode === "read" ? "read" : "update");
    return new DiskFile(file, (disk.size * 2 ** 20) / BLOCK_BYTES);
  }

  async written(): Promise<BlockRange[]> {
    return this.blocks === 0 ? [] : allocatedBlocks(this.#file.fd);
  }

  async read(block: number, into = Buffer.allocUnsafe(BLOCK_BYTES)): Promise<Buffer> {
    const { bytesRead } = await this.#file.read(into, 0, BLOCK_BYTES, this.#startOf(block));
    if (bytesRead < BLOCK_BYTES) throw new Error("a disk file is smaller than expected");
    return into;
  }

  async hashes(blocks: readonly number[]): Promise<string[]> {
    const [found, buffer] = [[] as string[], Buffer.allocUnsafe(BLOCK_BYTES)];
    for (const block of blocks) found.push(hash("sha256", await this.read(block, buffer), "base64"));
    return found;
  }

  async write(block: number, data: Buffer): Promise<void> {
    if (data.length !== BLOCK_BYTES) throw new Error("a block has the wrong size");
    const { bytesWritten } = await this.#file.write(data, 0, BLOCK_BYTES, this.#startOf(block));
    if (bytesWritten < BLOCK_BYTES) throw new Error("the host's disk is full");
  }

  sync(): Promise<void> {
    return this.#file.datasync();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#file.close();
  }

  #startOf(block: number): number {
    if (block >= this.blocks) throw new Error("a block is beyond the end of its disk");
    return block * BLOCK_BYTES;
  }
}
