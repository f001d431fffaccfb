import type { FileHandle } from "node:fs/promises";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";

/** A Tarantool WAL file (src/box/xlog.c) has a text header, then blocks, each with a header of this size. */
const BLOCK_HEADER_BYTES = 19;
const MAGICS: ReadonlySet<number> = new Set([0xd5ba0bab, 0xd5ba0bba]);
/** Marker after the last block of a cleanly closed Tarantool WAL file. */
const EOF_MARKER = 0xd510aded;
const HEADER_END = "\n\n";
const HEADER_BYTES_MAX = 4096;
/** Buffer size for reading a WAL file. A larger block is read whole. */
const READ_BYTES = 4 * 1024 * 1024;
/** Generous upper bound on the data written since the WAL was last synced. */
const TORN_BYTES_MAX = 64 * 1024 * 1024;

/**
 * Repairs the WAL after a power loss. The file system may have stored the newest files' names or lengths but not their
 * contents, leaving zeros, a partial block or nothing, which Tarantool rejects. That data was never durable, so it is
 * removed. Damage followed by intact blocks has another cause and is left alone.
 */
export async function repairWal(workDir: string): Promise<void> {
  const directory = new WorkloadPath(workDir);
  const names = await directory.list();
  const newestFirst = (ending: string) =>
    names
      .filter((name) => name.endsWith(ending))
      .toSorted()
      .toReversed()
      .map((name) => directory.below(name));
  // An incomplete snapshot can be deleted, because the WAL since the previous snapshot is retained with it.
  const [snapshot, former] = newestFirst(".snap");
  if (snapshot !== undefined && former !== undefined && !(await isClosed(snapshot))) await snapshot.remove();
  /** WAL files without blocks. They are deleted after a truncation, because they would start beyond it. */
  const emptyLogs: WorkloadPath[] = [];
  for (const path of newestFirst(".xlog")) {
    const state = await repairWalFile(path);
    if (state === "begun") emptyLogs.push(path);
    if (state === "nothing") await path.remove();
    if (state === "cut") for (const later of emptyLogs) await later.remove();
    if (state === "cut" || state === "whole") break;
  }
}

/** Verifies all block checksums of a closed file. Snapshots and vinyl files use the WAL format. */
export async function isIntact(path: WorkloadPath, signal: AbortSignal): Promise<boolean> {
  if (!(await isClosed(path))) return false;
  await using file = await path.open();
  const { size } = await file.stat();
  const { begin } = await intactRange(file, size);
  return begin > 0 && (await lastBlockEnd(file, begin, size - 4, signal)) === size - 4;
}

/** Truncates a WAL file's torn tail. Returns `nothing` if even the header is missing. */
async function repairWalFile(path: WorkloadPath): Promise<"nothing" | "begun" | "cut" | "whole"> {
  await using file = await path.open("update");
  const { size } = await file.stat();
  const { begin, end } = await intactRange(file, size);
  if (begin > 0 && end === size) return begin === end ? "begun" : "whole";
  if (size - end > TORN_BYTES_MAX || hasBlock(await read(file, end, size - end))) return "whole";
  if (begin === 0) return "nothing";
  await file.truncate(end);
  await file.sync();
  return "cut";
}

async function isClosed(path: WorkloadPath): Promise<boolean> {
  await using file = await path.open();
  const { size } = await file.stat();
  return size >= 4 && (await read(file, size - 4, 4)).readUInt32BE() === EOF_MARKER;
}

/** Returns the offsets where a WAL file's blocks start and the last intact one ends; both 0 without a header. */
async function intactRange(
  file: FileHandle,
  size: number,
): Promise<{ readonly begin: number; readonly end: number }> {
  const header = (await read(file, 0, HEADER_BYTES_MAX)).indexOf(HEADER_END);
  if (header < 0) return { begin: 0, end: 0 };
  const begin = header + HEADER_END.length;
  if ((await read(file, size - 4, 4)).readUInt32BE() === EOF_MARKER) return { begin, end: size };
  return { begin, end: await lastBlockEnd(file, begin, size) };
}

async function lastBlockEnd(
  file: FileHandle,
  begin: number,
  size: number,
  signal?: AbortSignal,
): Promise<number> {
  let at = begin;
  let [from, chunk] = [at, await read(file, at, READ_BYTES)];
  while (at < size) {
    signal?.throwIfAborted();
    const block = readBlock(chunk, at - from);
    if (block === "torn") return at;
    if (typeof block === "number") at += block;
    else if (from + chunk.length >= size || at + block.needs > size) return at;
    else [from, chunk] = [at, await read(file, at, Math.max(READ_BYTES, block.needs))];
  }
  return at;
}

/** Returns the length of the WAL block at offset `at`, or how many bytes are needed to check it. */
function readBlock(chunk: Buffer, at: number): number | "torn" | { readonly needs: number } {
  if (chunk.length - at < BLOCK_HEADER_BYTES) return { needs: BLOCK_HEADER_BYTES };
  if (!MAGICS.has(chunk.readUInt32BE(at))) return "torn";
  const length = readMsgpackUint(chunk, at + 4);
  const former = length && readMsgpackUint(chunk, length.next);
  const checksum = former && readMsgpackUint(chunk, former.next);
  if (length === null || checksum === null) return "torn";
  const end = at + BLOCK_HEADER_BYTES + length.value;
  if (end > chunk.length) return { needs: end - at };
  return crc32c(chunk.subarray(at + BLOCK_HEADER_BYTES, end)) === checksum.value ? end - at : "torn";
}

function readMsgpackUint(
  chunk: Buffer,
  at: number,
): { readonly value: number; readonly next: number } | null {
  const kind = chunk[at] ?? 0;
  if (kind < 0x80) return { value: kind, next: at + 1 };
  const bytes = { 0xcc: 1, 0xcd: 2, 0xce: 4 }[kind];
  return bytes === undefined ? null : { value: chunk.readUIntBE(at + 1, bytes), next: at + 1 + bytes };
}

function hasBlock(chunk: Buffer): boolean {
  for (const magic of MAGICS) {
    const mark = Buffer.alloc(4);
    mark.writeUInt32BE(magic);
    for (let at = chunk.indexOf(mark); at >= 0; at = chunk.indexOf(mark, at + 1))
      if (typeof readBlock(chunk, at) === "number") return true;
  }
  return false;
}

async function read(file: FileHandle, from: number, bytes: number): Promise<Buffer> {
  const buffer = Buffer.alloc(bytes);
  const { bytesRead } = await file.read(buffer, 0, bytes, from);
  return buffer.subarray(0, bytesRead);
}

/** The CRC32C (Castagnoli) polynomial, reflected. */
const POLYNOMIAL = 0x82f63b78;
const CRC = Uint32Array.from({ length: 256 }, (_, byte) => {
  let value = byte;
  for (let bit = 0; bit < 8; bit += 1) value = (value >>> 1) ^ (value & 1 ? POLYNOMIAL : 0);
  return value;
});

/** Tarantool's CRC32C variant: initial value zero and no final inversion. */
function crc32c(bytes: Buffer): number {
  let checksum = 0;
  for (const byte of bytes) checksum = (checksum >>> 8) ^ (CRC[(checksum ^ byte) & 0xff] ?? 0);
  return checksum >>> 0;
}
