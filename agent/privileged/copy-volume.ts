import { constants, fstatSync, fsyncSync, ftruncateSync, openSync, readSync, writeSync } from "node:fs";

// Copies a file to the volume on descriptor 3 (`fill`), or the volume to a file (`dump`), and then compares the two.
// volume.sh runs it as the agent's user. dd(1) is not used, because its implementations disagree on `seek=`.
//
// Arguments: fill|dump, the file, the volume's usable MiB, the progress so far, and the seconds to work for.
// Prints its progress, which counts the MiB copied and then those compared, or `done`.

const VOLUME = 3;
const MIB = 1024 * 1024;
/** The target is synced after this many MiB, so that no sync outlasts the root helper's time limit. */
const SYNC_MIB = 256;
/** Blocks of zeros are not written, so the target must be blank. */
const ZEROS = Buffer.alloc(64 * 1024);
const [data, copied] = [Buffer.alloc(MIB), Buffer.alloc(MIB)];

/** Fills the buffer with the MiB at an index. Bytes beyond the end of a file are zeros. */
function readMib(fd: number, index: number, buffer: Buffer): Buffer {
  for (let at = 0; at < MIB;) {
    const count = readSync(fd, buffer, at, MIB - at, index * MIB + at);
    if (count === 0) return buffer.fill(0, at);
    at += count;
  }
  return buffer;
}

function writeMib(fd: number, index: number, buffer: Buffer): void {
  for (let at = 0; at < MIB;) {
    const block = buffer.subarray(at, at + ZEROS.length);
    at += block.equals(ZEROS) ? block.length : writeSync(fd, block, 0, block.length, index * MIB + at);
  }
}

function copy([verb, path = "", ...numbers]: readonly string[]): number | "done" {
  const [usable = 0, from = 0, seconds = 0] = numbers.map(Number);
  const isFill = verb === "fill";
  const file = openSync(path, constants.O_NOFOLLOW | (isFill ? constants.O_RDONLY : constants.O_RDWR));
  const [source, target] = isFill ? [file, VOLUME] : [VOLUME, file];
  const size = isFill ? Math.ceil(fstatSync(file).size / MIB) : usable;
  if (size > usable) throw new Error(`the volume is too small for ${size} MiB`);
  if (!isFill) ftruncateSync(file, size * MIB);
  let progress = from;
  while (progress < 2 * size) {
    const index = progress % size;
    readMib(source, index, data);
    if (progress < size) writeMib(target, index, data);
    else if (!readMib(target, index, copied).equals(data))
      throw new Error(`the copy of a disk differs from its source at ${index} MiB; the source is kept`);
    progress += 1;
    if (progress % SYNC_MIB === 0) fsyncSync(target);
    if (process.uptime() >= seconds) break;
  }
  fsyncSync(target);
  return progress < 2 * size ? progress : "done";
}

try {
  process.stdout.write(`${copy(process.argv.slice(2))}\n`);
} catch (error) {
  process.stderr.write(`${(error as Error).message}\n`);
  process.exitCode = 1;
}
