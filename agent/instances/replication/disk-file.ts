import { hash } from "node:crypto";
import type { FileHandle } from "node:fs/promises";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { dataBlocks } from "#agent/instances/storage/data-blocks.ts";
import type { ByteContent } from "#agent/ports/mesh-transport.ts";
import { BLOCK_BYTES, type BlockRange } from "#shared/instances/block-ranges.ts";

const MAP_TIMEOUT_MS = 100_000;

/** Block-level access to a disk file. QEMU may be using it concurrently, and may have replaced it with anything. */
export class DiskFile implements AsyncDisposable {
  readonly #file: FileHandle;
  readonly blocks: number;

  private constructor(file: FileHandle, blocks: number) {
    this.#file = file;
    this.blocks = blocks;
  }

  /** Opens a disk file for block-level access. The disk's size is in MiB. */
  static async open(
    disk: { readonly path: string; readonly size: number },
    mode: "read" | "write",
  ): Promise<DiskFile> {
    const file = await WorkloadPath.entry(disk.path).open(mode === "read" ? "read" : "update");
    return new DiskFile(file, (disk.size * 2 ** 20) / BLOCK_BYTES);
  }

  written(): Promise<BlockRange[]> {
    return dataBlocks(this.#file.fd, BLOCK_BYTES, AbortSignal.timeout(MAP_TIMEOUT_MS));
  }

  /** Yields blocks through one buffer, so each is valid only until the next. */
  async *read(blocks: readonly number[]): AsyncGenerator<Buffer> {
    const buffer = Buffer.allocUnsafe(BLOCK_BYTES);
    for (const block of blocks) {
      const { bytesRead } = await this.#file.read(buffer, 0, BLOCK_BYTES, this.#startOf(block));
      if (bytesRead < BLOCK_BYTES) throw new Error("a disk file is smaller than expected");
      yield buffer;
    }
  }

  async hashes(blocks: readonly number[]): Promise<string[]> {
    const found: string[] = [];
    for await (const data of this.read(blocks)) found.push(hash("sha256", data, "base64"));
    return found;
  }

  /** Writes blocks, each in one piece. `content` has their bytes, in chunks of any size. */
  async write(blocks: readonly number[], content: ByteContent): Promise<void> {
    const [starts, buffer] = [blocks.map((block) => this.#startOf(block)), Buffer.allocUnsafe(BLOCK_BYTES)];
    let filled = 0;
    for await (const chunk of content)
      for (let at = 0; at < chunk.length;) {
        if (starts.length === 0) throw new Error("more data was sent than the blocks hold");
        const part = chunk.subarray(at, at + BLOCK_BYTES - filled);
        buffer.set(part, filled);
        [at, filled] = [at + part.length, (filled + part.length) % BLOCK_BYTES];
        if (filled > 0) continue;
        const { bytesWritten } = await this.#file.write(buffer, 0, BLOCK_BYTES, starts.shift());
        if (bytesWritten < BLOCK_BYTES) throw new Error("the host's disk is full");
      }
    if (starts.length > 0) throw new Error("less data was sent than the blocks hold");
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
