import type { Stream } from "@libp2p/interface";

/** Most bytes handed to the stream at a time: what fits one noise frame (65,519) beside the muxer's header. */
const CHUNK_BYTES = 65_000;

/** A queued frame. `sent` becomes true when its first byte is written, after which the peer may receive it. */
export interface QueuedFrame {
  readonly bytes: Uint8Array;
  sent: boolean;
}

/**
 * Write queue for one stream. Batches frames because encryption cost is mostly per write. Honors backpressure
 * (`send() === false`), so pending frames stay here, where they can be counted, refused and known to be unsent.
 */
export class SendQueue {
  readonly #stream: Stream;
  readonly #bytesMax: number;
  #queue: QueuedFrame[] = [];
  #bytes = 0;
  /** Unwritten remainder of a large frame. */
  #rest: Uint8Array | null = null;
  #scheduled = false;
  #closed = false;

  constructor(deps: { readonly stream: Stream }, options: { readonly bytesMax: number }) {
    this.#stream = deps.stream;
    this.#bytesMax = options.bytesMax;
    this.#stream.addEventListener("drain", () => this.#schedule());
  }

  /** Queues a frame; null when the buffer is full or the stream is gone. */
  push(frame: Uint8Array): QueuedFrame | null {
    if (this.#closed || this.waitingBytes + frame.byteLength > this.#bytesMax) return null;
    const queued: QueuedFrame = { bytes: frame, sent: false };
    this.#queue.push(queued);
    this.#bytes += frame.byteLength;
    this.#schedule();
    return queued;
  }

  /** Removes a frame from the queue. Returns false if it has already been sent. */
  cancel(queued: QueuedFrame): boolean {
    if (queued.sent) return false;
    const at = this.#queue.indexOf(queued);
    if (at >= 0) {
      this.#queue.splice(at, 1);
      this.#bytes -= queued.bytes.byteLength;
    }
    return true;
  }

  /** Bytes queued for sending that the stream's transport has not taken yet. */
  get waitingBytes(): number {
    return this.#bytes + this.#stream.writeBufferLength;
  }

  /** Writes as many queued frames as possible synchronously. Used before closing the stream. */
  flush(): void {
    while (!this.#closed && this.#hasWork() && !this.#stream.writableNeedsDrain) this.#sendChunk();
  }

  close(): void {
    this.#closed = true;
    this.#queue = [];
    this.#rest = null;
    this.#bytes = 0;
  }

  #hasWork(): boolean {
    return this.#rest !== null || this.#queue.length > 0;
  }

  #schedule(): void {
    if (this.#scheduled || this.#closed || !this.#hasWork()) return;
    this.#scheduled = true;
    queueMicrotask(() => this.#pump());
  }

  /** Writes one chunk per event loop iteration, so that a large frame does not delay other streams. */
  #pump(): void {
    this.#scheduled = false;
    if (this.#closed || !this.#hasWork() || this.#stream.writableNeedsDrain) return;
    this.#sendChunk();
    if (!this.#hasWork()) return;
    this.#scheduled = true;
    setImmediate(() => this.#pump());
  }

  #sendChunk(): void {
    try {
      this.#stream.send(this.#nextChunk());
    } catch {
      this.close(); // The stream is closing; its close event triggers the cleanup.
    }
  }

  #nextChunk(): Uint8Array {
    const parts: Uint8Array[] = [];
    let size = 0;
    if (this.#rest !== null) size = this.#add(parts, size, this.#rest);
    let taken = 0;
    while (this.#rest === null && taken < this.#queue.length && size < CHUNK_BYTES) {
      const queued = this.#queue[taken];
      taken += 1;
      if (queued === undefined) break;
      queued.sent = true;
      size = this.#add(parts, size, queued.bytes);
    }
    this.#queue.splice(0, taken);
    this.#bytes -= size;
    const [only] = parts;
    return parts.length === 1 && only !== undefined ? only : Buffer.concat(parts, size);
  }

  #add(parts: Uint8Array[], size: number, bytes: Uint8Array): number {
    const freeBytes = CHUNK_BYTES - size;
    parts.push(bytes.byteLength <= freeBytes ? bytes : bytes.subarray(0, freeBytes));
    this.#rest = bytes.byteLength <= freeBytes ? null : bytes.subarray(freeBytes);
    return size + Math.min(freeBytes, bytes.byteLength);
  }
}
