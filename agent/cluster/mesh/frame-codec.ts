import type { Uint8ArrayList } from "uint8arraylist";
import { AppError } from "#shared/errors/app-error.ts";

/** Bytes of the length that precedes each frame's body: an unsigned 32-bit integer, big-endian. */
const FRAME_HEADER_BYTES = 4;

/** The peer broke the framing; its stream cannot be read any further. */
export class FrameViolation extends Error {
  override readonly name = "FrameViolation";
}

/** Encodes JSON text as a mesh frame. Throws `too_large` beyond `bytesMax`, header included. */
export function encodeFrame(text: string, bytesMax: number): Uint8Array {
  const length = Buffer.byteLength(text);
  if (length + FRAME_HEADER_BYTES > bytesMax) {
    throw new AppError("too_large", { what: "a mesh message", limit_bytes: bytesMax });
  }
  const frame = Buffer.allocUnsafe(FRAME_HEADER_BYTES + length);
  frame.writeUInt32BE(length, 0);
  frame.write(text, FRAME_HEADER_BYTES, "utf8");
  return frame;
}

export function heartbeatFrame(): Uint8Array {
  return new Uint8Array(FRAME_HEADER_BYTES);
}

/**
 * Splits a byte stream into JSON values. A frame within one chunk is parsed in place; one that spans chunks is copied
 * into an exactly sized buffer.
 */
export class FrameDecoder {
  readonly #bytesMax: number;
  readonly #onValue: (value: unknown) => void;
  readonly #header = Buffer.alloc(FRAME_HEADER_BYTES);
  #headerFilled = 0;
  #body: Buffer | null = null;
  #bodyFilled = 0;

  /** `bytesMax` is the largest frame that the decoder accepts, header included. It discards heartbeats. */
  constructor(deps: { readonly onValue: (value: unknown) => void }, options: { readonly bytesMax: number }) {
    this.#onValue = deps.onValue;
    this.#bytesMax = options.bytesMax;
  }

  /** Decodes received bytes. An oversized or non-JSON frame throws `FrameViolation`; discard the decoder then. */
  push(data: Uint8Array | Uint8ArrayList): void {
    if (data instanceof Uint8Array) {
      this.#decodeChunk(Buffer.from(data.buffer, data.byteOffset, data.byteLength));
      return;
    }
    for (const chunk of data)
      this.#decodeChunk(Buffer.from(chunk.buffer, chunk.byteOffset, chunk.byteLength));
  }

  #decodeChunk(chunk: Buffer): void {
    let at = 0;
    while (at < chunk.length) {
      if (this.#body !== null) {
        at = this.#fillBody(this.#body, chunk, at);
        continue;
      }
      if (this.#headerFilled === 0 && chunk.length - at >= FRAME_HEADER_BYTES) {
        const length = this.#checkLength(chunk.readUInt32BE(at));
        const end = at + FRAME_HEADER_BYTES + length;
        if (end <= chunk.length) {
          this.#emit(chunk, at + FRAME_HEADER_BYTES, end);
          at = end;
          continue;
        }
        this.#begin(length);
        at += FRAME_HEADER_BYTES;
        continue;
      }
      this.#header[this.#headerFilled] = chunk[at] ?? 0;
      this.#headerFilled += 1;
      at += 1;
      if (this.#headerFilled === FRAME_HEADER_BYTES)
        this.#begin(this.#checkLength(this.#header.readUInt32BE(0)));
    }
  }

  #begin(length: number): void {
    this.#headerFilled = 0;
    if (length === 0) return;
    this.#body = Buffer.allocUnsafe(length);
    this.#bodyFilled = 0;
  }

  #fillBody(body: Buffer, chunk: Buffer, at: number): number {
    const copied = chunk.copy(body, this.#bodyFilled, at);
    this.#bodyFilled += copied;
    if (this.#bodyFilled === body.length) {
      this.#body = null;
      this.#emit(body, 0, body.length);
    }
    return at + copied;
  }

  #emit(bytes: Buffer, start: number, end: number): void {
    if (start === end) return;
    let value: unknown;
    try {
      value = JSON.parse(bytes.toString("utf8", start, end));
    } catch {
      throw new FrameViolation("the frame's body is not JSON");
    }
    this.#onValue(value);
  }

  #checkLength(length: number): number {
    if (length + FRAME_HEADER_BYTES > this.#bytesMax) {
      throw new FrameViolation(`the frame has ${length} bytes; at most ${this.#bytesMax} are allowed`);
    }
    return length;
  }
}
