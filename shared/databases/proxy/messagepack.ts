/** A MessagePack integer or length, and the index after it. */
interface Decoded {
  readonly value: number;
  readonly end: number;
}

/** Builds a decoder for a MessagePack type from its range of fixed markers and the byte widths of the others. */
const decoder =
  (first: number, last: number, widths: Readonly<Record<number, number>>) =>
  (bytes: Uint8Array, at: number): Decoded | null => {
    const marker = bytes[at] ?? -1;
    if (marker >= first && marker <= last) return { value: marker - first, end: at + 1 };
    const end = at + 1 + (widths[marker] ?? Infinity);
    if (end > bytes.length) return null;
    return { value: bytes.subarray(at + 1, end).reduce((sum, byte) => sum * 256 + byte, 0), end };
  };
export const uintAt = decoder(0x00, 0x7f, { 0xcc: 1, 0xcd: 2, 0xce: 4, 0xcf: 8 });
export const mapAt = decoder(0x80, 0x8f, { 0xde: 2, 0xdf: 4 });
export const arrayAt = decoder(0x90, 0x9f, { 0xdc: 2, 0xdd: 4 });
/** Decodes the length of a MessagePack string or binary value. */
export const textAt = decoder(0xa0, 0xbf, { 0xd9: 1, 0xda: 2, 0xdb: 4, 0xc4: 1, 0xc5: 2, 0xc6: 4 });
