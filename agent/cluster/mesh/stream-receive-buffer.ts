import type { Uint8ArrayList } from "uint8arraylist";

/** Frames that have piled up are joined into chunks of up to this size, which saves the consumer system calls. */
const CHUNK_BYTES_MAX = 2 * 2 ** 20;

/**
 * Queues received bytes in reusable blocks. Frames are copied on arrival, because those that waited for the consumer
 * would move to V8's old generation, from which only a full collection frees them.
 */
export class ReceiveBuffer {
  readonly #queue: { readonly block: Buffer; length: number }[] = [];
  readonly #spare: Buffer[] = [];
  #taken: Buffer | null = null;

  /** A chunk may be empty, if only empty frames have arrived. */
  get hasChunk(): boolean {
    return this.#queue.length > 0;
  }

  /** Copies a frame. If it needs another block, that has about `blockBytes`. */
  append(frame: Uint8ArrayList, blockBytes: number): void {
    let last = this.#queue.at(-1);
    if (last === undefined || last.length + frame.byteLength > last.block.length) {
      const size = Math.max(frame.byteLength, Math.min(blockBytes, CHUNK_BYTES_MAX));
      const spare = this.#spare.pop();
      const fits = spare && spare.length >= Math.max(frame.byteLength, size / 2) && spare.length <= 2 * size;
      last = { block: fits ? spare : Buffer.allocUnsafeSlow(size), length: 0 };
      this.#queue.push(last);
    }
    for (const part of frame) {
      last.block.set(part, last.length);
      last.length += part.length;
    }
  }

  /** Removes the oldest chunk, which is valid until the next call. */
  take(): Buffer {
    const first = this.#queue.shift();
    if (first === undefined) return Buffer.alloc(0);
    if (this.#taken !== null) this.#spare.push(this.#taken);
    this.#taken = first.block;
    return first.block.subarray(0, first.length);
  }
}
