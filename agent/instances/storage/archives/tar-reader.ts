import { AppError } from "#shared/errors/app-error.ts";
import { DISK_EXTENTS_MAX } from "#shared/lib/limits.ts";

// Reads the archives of `tar --format=gnu --sparse` (GNU tar manual, "Basic Tar Format" and "Old GNU Format"). Tar
// libraries do not support sparse files, which disks are. Strings are decoded as Latin-1 to preserve file names byte
// for byte.

const BLOCK_BYTES = 512;
const LONG_NAME_BYTES_MAX = 4096;
const EXTENTS_IN_HEADER = 4;
const EXTENTS_PER_BLOCK = 21;
const EXTENT_BYTES = 24;
const NUMBER_BYTES = 12;

export interface TarEntry {
  /** The tar entry's type. `link` is a symlink, `twin` a hard link, and `other` a special file such as a device. */
  readonly kind: "file" | "folder" | "link" | "twin" | "other";
  readonly path: string;
  /** The target of a symlink or hard link. */
  readonly target: string;
  readonly mode: number;
  /** Modification time in Unix seconds. */
  readonly changedAt: number;
  /** File size in bytes, including holes. */
  readonly size: number;
}

const KINDS: Readonly<Record<string, TarEntry["kind"]>> = {
  "\0": "file",
  "0": "file",
  "7": "file",
  S: "file",
  "1": "twin",
  "2": "link",
  "3": "other",
  "4": "other",
  "5": "folder",
  "6": "other",
};

/** A streaming tar reader. */
export class TarReader {
  readonly #source: AsyncIterator<Uint8Array>;
  #rest: Buffer = Buffer.alloc(0);
  /** Unread bytes of the current tar entry, and the padding that follows them. */
  #remaining = 0;
  #padding = 0;
  /** The current tar entry's data extents, as alternating offsets and lengths. */
  #extents: readonly number[] = [];

  constructor(source: AsyncIterable<Uint8Array>) {
    this.#source = source[Symbol.asyncIterator]();
  }

  /** Skips to the next tar entry, or returns null at the end. Rejects with `change_refused` if malformed. */
  async next(): Promise<TarEntry | null> {
    await this.#skip();
    const long = { path: "", target: "" };
    for (;;) {
      const header = await this.#readExactly(BLOCK_BYTES);
      if (header.every((byte) => byte === 0)) return null;
      if (readNumber(header, 148, 8) !== headerChecksum(header)) throw malformed("a header is damaged");
      const type = header.toString("latin1", 156, 157);
      const size = readNumber(header, 124, NUMBER_BYTES);
      this.#beginEntry(size);
      if (type === "L" || type === "K") {
        if (size > LONG_NAME_BYTES_MAX) throw malformed("a file name is too long");
        long[type === "L" ? "path" : "target"] = readText(await this.#readExactly(size), 0, size);
        this.#remaining = 0;
        await this.#skip();
        continue;
      }
      const kind = KINDS[type];
      if (kind === undefined) throw malformed(`an entry has the unsupported type ${JSON.stringify(type)}`);
      const apparentSize = type === "S" ? await this.#readExtents(header, size) : size;
      return {
        kind,
        path: long.path || readText(header, 0, 100),
        target: long.target || readText(header, 157, 100),
        mode: readNumber(header, 100, 8),
        changedAt: readNumber(header, 136, NUMBER_BYTES),
        size: apparentSize,
      };
    }
  }

  /** Yields the current tar entry's data with its file offsets. */
  async *content(): AsyncGenerator<{ readonly at: number; readonly bytes: Buffer }> {
    for (let i = 0; i < this.#extents.length; i += 2) {
      let [at = 0, left = 0] = this.#extents.slice(i, i + 2);
      while (left > 0) {
        const bytes = await this.#readUpTo(left);
        this.#remaining -= bytes.length;
        yield { at, bytes };
        at += bytes.length;
        left -= bytes.length;
      }
    }
  }

  async drain(): Promise<void> {
    for (let isOver = false; !isOver;) isOver = (await this.#source.next()).done === true;
  }

  #beginEntry(size: number): void {
    this.#remaining = size;
    this.#padding = (BLOCK_BYTES - (size % BLOCK_BYTES)) % BLOCK_BYTES;
    this.#extents = [0, size];
  }

  /** Reads a sparse file's extent map and returns the file size including holes. */
  async #readExtents(header: Buffer, stored: number): Promise<number> {
    const apparentSize = readNumber(header, 483, NUMBER_BYTES);
    const extents: number[] = [];
    let [block, first, count, extendedFlagAt] = [header, 386, EXTENTS_IN_HEADER, 482];
    for (;;) {
      for (let at = first; at < first + count * EXTENT_BYTES && block[at] !== 0; at += EXTENT_BYTES)
        extents.push(readNumber(block, at, NUMBER_BYTES), readNumber(block, at + NUMBER_BYTES, NUMBER_BYTES));
      if (extents.length > 2 * DISK_EXTENTS_MAX) throw malformed("a sparse file has too many holes");
      if (block[extendedFlagAt] === 0) break;
      block = await this.#readExactly(BLOCK_BYTES);
      [first, count, extendedFlagAt] = [0, EXTENTS_PER_BLOCK, 504];
    }
    let [end, sum] = [0, 0];
    for (let i = 0; i < extents.length; i += 2) {
      const [at = 0, length = 0] = extents.slice(i, i + 2);
      if (at < end) throw malformed("the extents of a sparse file overlap");
      end = at + length;
      sum += length;
    }
    if (end > apparentSize || sum !== stored) throw malformed("a file's size does not match its header");
    this.#extents = extents;
    return apparentSize;
  }

  async #skip(): Promise<void> {
    for (let left = this.#remaining + this.#padding; left > 0;) left -= (await this.#readUpTo(left)).length;
    [this.#remaining, this.#padding, this.#extents] = [0, 0, []];
  }

  async #readUpTo(max: number): Promise<Buffer> {
    while (this.#rest.length === 0) {
      const { done, value } = await this.#source.next();
      if (done === true) throw malformed("the archive is truncated");
      this.#rest = Buffer.from(value.buffer, value.byteOffset, value.byteLength);
    }
    const found = this.#rest.subarray(0, max);
    this.#rest = this.#rest.subarray(found.length);
    return found;
  }

  async #readExactly(bytes: number): Promise<Buffer> {
    const found: Buffer[] = [];
    for (let left = bytes; left > 0;) {
      const chunk = await this.#readUpTo(left);
      found.push(chunk);
      left -= chunk.length;
    }
    return Buffer.concat(found);
  }
}

/** Parses a numeric field of a tar header: octal digits, or binary if the first bit is set. */
function readNumber(block: Buffer, at: number, length: number): number {
  const field = block.subarray(at, at + length);
  const [first = 0] = field;
  // Negative numbers in a tar header become 0. They occur only for times before 1970.
  if (first === 0xff) return 0;
  const value =
    first >= 0x80
      ? field.subarray(1).reduce((sum, byte) => sum * 256 + byte, first & 0x7f)
      : Number(`0o${readText(field, 0, length).trim() || "0"}`);
  if (!Number.isSafeInteger(value)) throw malformed("a header contains an invalid number");
  return value;
}

function readText(block: Buffer, at: number, length: number): string {
  const [text = ""] = block.toString("latin1", at, at + length).split("\0", 1);
  return text;
}

/** Computes a tar header's checksum, counting the checksum field itself as spaces. */
function headerChecksum(header: Buffer): number {
  return header.reduce((sum, byte, at) => sum + (at >= 148 && at < 156 ? 0x20 : byte), 0);
}

function malformed(reason: string): AppError {
  return new AppError("change_refused", { what: "read the disk archive", reason });
}
