import { canonicalJson } from "#shared/lib/canonical-json.ts";

/**
 * Returns the 64-bit FNV-1a hash (Fowler, Noll, Vo; draft-eastlake-fnv) of a value's canonical JSON in UTF-8, as 16 hex
 * digits. Distinguishes requests that share an idempotency key. Collision resistance is unnecessary because keys are
 * scoped per user.
 */
export function digest(value: unknown): string {
  return fnv1a64(canonicalJson(value));
}

/** FNV-1a of the text's UTF-8 bytes. */
export function fnv1a64(text: string): string {
  const { high, low } = new Fnv1a().add(text);
  return hex(high) + hex(low);
}

/** Returns the low 52 bits of the FNV-1a hash of `head + body`, without the cost of concatenating them. */
export function fnv1a52(head: string, body = ""): number {
  const { high, low } = new Fnv1a().add(head).add(body);
  return (high & 0xfffff) * 0x1_0000_0000 + (low >>> 0);
}

const UTF8 = new TextEncoder();
/** Reusable buffer for UTF-8 encoding; longer strings allocate their own. */
const SCRATCH = new Uint8Array(8192);

/** FNV-1a in two signed 32-bit halves (prime = 2^40 + 0x1b3). No intermediate value exceeds 32 bits. */
class Fnv1a {
  high = 0xcbf29ce4 | 0;
  low = 0x84222325 | 0;

  add(text: string): this {
    // A UTF-16 code unit takes three bytes of UTF-8 at most.
    const bytes = text.length * 3 <= SCRATCH.length ? SCRATCH : new Uint8Array(text.length * 3);
    const { written } = UTF8.encodeInto(text, bytes);
    let { high, low } = this;
    for (let i = 0; i < written; i += 1) {
      const mixed = low ^ (bytes[i] ?? 0);
      const carry = ((mixed >>> 16) * 0x1b3 + (((mixed & 0xffff) * 0x1b3) >>> 16)) >>> 16;
      high = (Math.imul(high, 0x1b3) + carry + (mixed << 8)) | 0;
      low = Math.imul(mixed, 0x1b3);
    }
    this.high = high;
    this.low = low;
    return this;
  }
}

/** Byte-to-hex table. A lookup costs a sixth of `toString(16)`, which each log entry would call twice. */
const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

function hex(half: number): string {
  return `${HEX[half >>> 24]}${HEX[(half >>> 16) & 0xff]}${HEX[(half >>> 8) & 0xff]}${HEX[half & 0xff]}`;
}
