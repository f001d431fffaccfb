import type { FileHandle } from "node:fs/promises";

import { WorkloadPath } from "#agent/files/workload-path.ts";

/** The engine's journal (src/box/xlog.c): a header in text, then blocks, each with a head of this size. */
const HEAD_BYTES = 19;
const MAGICS: ReadonlySet<number> = new Set([0xd5ba0bab, 0xd5ba0bba]);
/** Stands behind the last block once the file was closed in order. */
const END = 0xd510aded;
const HEADER_END = "\n\n";
const HEADER_BYTES_MAX = 4096;
/** Read in one go; a longer block as a whole. */
const READ_BYTES = 4 * 1024 * 1024;
/** What can have been written since the journal was synced for the last time, and more. */
const TORN_BYTES_MAX = 64 * 1024 * 1024;

/**
 * Makes a database able to start after a power cut. The file system may have known the name or the length of its newest files before it had what is in
 * them: there are zeros then, half a block, or nothing, and the engine refuses all of it. That was on no disk, so it goes. A journal in which whole
 * blocks follow is damaged in another way, and stays as it is.
 */
export async function mendJournal(workDir: string): Promise<void> {
  const folder = new WorkloadPath(workDir);
  const names = await folder.list();
  const newestFirst = (ending: string) =>
    names
      .filter((name) => name.endsWith(ending))
      .toSorted()
      .toReversed()
      .map((name) => folder.below(name));
  // What came after the snapshot before is kept for as long as that is.
  const [snapshot, former] = newestFirst(".snap");
  if (snapshot !== undefined && former !== undefined && !(await isClosed(snapshot))) await snapshot.remove();
  /** In which nothing was written yet: they would begin after what is cut off. */
  const begun: WorkloadPath[] = [];
  for (const path of newestFirst(".xlog")) {
    const state = await mend(path);
    if (state === "begun") begun.push(path);
    if (state === "nothing") await path.remove();
    if (state === "cut") for (const later of begun) await later.remove();
    if (state === "cut" || state === "whole") break;
  }
}

/** Whether every block of a finished file matches its checksum, up to the end marker. Snapshots and vinyl's files have the journal's format. */
export async function isIntact(path: WorkloadPath, signal: AbortSignal): Promise<boolean> {
  if (!(await isClosed(path))) return false;
  await using file = await path.open();
  const { size } = await file.stat();
  const { begin } = await wholeUntil(file, size);
  return begin > 0 && (await lastBlockEnd(file, begin, size - 4, signal)) === size - 4;
}

/** `nothing`: not even its header is there. */
async function mend(path: WorkloadPath): Promise<"nothing" | "begun" | "cut" | "whole"> {
  await using file = await path.open("update");
  const { size } = await file.stat();
  const { begin, end } = await wholeUntil(file, size);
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
  return size >= 4 && (await read(file, size - 4, 4)).readUInt32BE() === END;
}

/** Where its blocks begin, and where the last whole one ends; 0 when there is not even a header. */
async function wholeUntil(
  file: FileHandle,
  size: number,
): Promise<{ readonly begin: number; readonly end: number }> {
  const header = (await read(file, 0, HEADER_BYTES_MAX)).indexOf(HEADER_END);
  if (header < 0) return { begin: 0, end: 0 };
  const begin = header + HEADER_END.length;
  if ((await read(file, size - 4, 4)).readUInt32BE() === END) return { begin, end: size };
  return { begin, end: await lastBlockEnd(file, begin, size) };
}

async function lastBlockEnd(
  file: FileHandle,
  begin: number,
  size: number,
  signal?: AbortSignal,
): Promise<number> {
  let at = begin;
  let [from, piece] = [at, await read(file, at, READ_BYTES)];
  while (at < size) {
    signal?.throwIfAborted();
    const block = readBlock(piece, at - from);
    if (block === "torn") return at;
    if (typeof block === "number") at += block;
    else if (from + piece.length >= size || at + block.needs > size) return at;
    else [from, piece] = [at, await read(file, at, Math.max(READ_BYTES, block.needs))];
  }
  return at;
}

/** The length of the block that begins there, or how many bytes it takes to tell. */
function readBlock(piece: Buffer, at: number): number | "torn" | { readonly needs: number } {
  if (piece.length - at < HEAD_BYTES) return { needs: HEAD_BYTES };
  if (!MAGICS.has(piece.readUInt32BE(at))) return "torn";
  const length = readCount(piece, at + 4);
  const former = length && readCount(piece, length.next);
  const sum = former && readCount(piece, former.next);
  if (length === null || sum === null) return "torn";
  const end = at + HEAD_BYTES + length.value;
  if (end > piece.length) return { needs: end - at };
  return crc32c(piece.subarray(at + HEAD_BYTES, end)) === sum.value ? end - at : "torn";
}

/** A number in MessagePack. */
function readCount(piece: Buffer, at: number): { readonly value: number; readonly next: number } | null {
  const kind = piece[at] ?? 0;
  if (kind < 0x80) return { value: kind, next: at + 1 };
  const bytes = { 0xcc: 1, 0xcd: 2, 0xce: 4 }[kind];
  return bytes === undefined ? null : { value: piece.readUIntBE(at + 1, bytes), next: at + 1 + bytes };
}

function hasBlock(piece: Buffer): boolean {
  for (const magic of MAGICS) {
    const mark = Buffer.alloc(4);
    mark.writeUInt32BE(magic);
    for (let at = piece.indexOf(mark); at >= 0; at = piece.indexOf(mark, at + 1))
      if (typeof readBlock(piece, at) === "number") return true;
  }
  return false;
}

async function read(file: FileHandle, from: number, bytes: number): Promise<Buffer> {
  const buffer = Buffer.alloc(bytes);
  const { bytesRead } = await file.read(buffer, 0, bytes, from);
  return buffer.subarray(0, bytesRead);
}

/** Castagnoli's polynomial, reflected. */
const POLYNOMIAL = 0x82f63b78;
const CRC = Uint32Array.from({ length: 256 }, (_, byte) => {
  let value = byte;
  for (let bit = 0; bit < 8; bit += 1) value = (value >>> 1) ^ (value & 1 ? POLYNOMIAL : 0);
  return value;
});

/** As the engine has it: begun with zero, and not inverted. */
function crc32c(bytes: Buffer): number {
  let sum = 0;
  for (const byte of bytes) sum = (sum >>> 8) ^ (CRC[(sum ^ byte) & 0xff] ?? 0);
  return sum >>> 0;
}
