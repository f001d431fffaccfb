import { spawn } from "node:child_process";
import { once } from "node:events";
import { createReadStream, createWriteStream } from "node:fs";
import { mkdir, readdir, rename, rm, stat } from "node:fs/promises";
import { addAbortSignal, Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { createGunzip, createGzip } from "node:zlib";

import { CliError } from "#agent/cli/client/api-client.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

// The client's side of an import or an export: a directory, a tar file or a standard stream, as an uncompressed archive.

export const STDIO = "-";
const GZIP_MAGIC = 0x1f;
/** Two empty blocks end an archive. tar itself accepts one that is cut off between two files. */
const TRAILER = Buffer.alloc(1024);
const ERROR_CHARS_MAX = 2000;

const isRoot = (): boolean => process.getuid?.() === 0;

/**
 * Only root can keep owners, but the files are a container's. So root's tar gets a container too: it sees only the
 * working directory and the host's programs, has no network, and keeps only its capabilities over files.
 * Arguments: ro or rw, command.
 */
const CONFINE = `mount -t tmpfs -o mode=755 root /tmp
for path in /usr /bin /lib /lib64; do
  [ ! -e $path ] || { mkdir /tmp$path; mount --bind -o ro $path /tmp$path; }
done
mkdir /tmp/files; mount --no-canonicalize --rbind . /tmp/files; mount -o remount,bind,nodev,$0 /tmp/files
exec unshare --root=/tmp --wd=/files setpriv --no-new-privs --inh-caps=-all \
  --bounding-set=-all,+chown,+dac_override,+fowner,+fsetid "$@"`;
const NAMESPACES = ["--mount", "--net", "--ipc", "--pid", "--kill-child"];

function startTar(directory: string, mode: "-c" | "-x", signal: AbortSignal) {
  const args = [mode, "-f", "-", "--numeric-owner", ...(mode === "-c" ? ["--format=posix", "."] : ["-p"])];
  const options = { cwd: directory, signal, killSignal: "SIGKILL" } as const;
  const child = isRoot()
    ? spawn(
        "unshare",
        [...NAMESPACES, "sh", "-ec", CONFINE, mode === "-c" ? "ro" : "rw", "tar", ...args],
        options,
      )
    : spawn("tar", args, options);
  let errors = "";
  child.stderr.on(
    "data",
    (data: Buffer) => (errors = `${errors}${data.toString()}`.slice(0, ERROR_CHARS_MAX)),
  );
  const failure = once(child, "close").then(
    ([code]) => (code === 0 ? null : new Error(errors.trim() || "tar was killed")),
    (error: Error) => error,
  );
  return { child, failure };
}

type ArchiveReader = (signal: AbortSignal) => AsyncIterable<Buffer>;

/** Checks a source, and returns the function that reads it. Reading rejects unless the archive is complete. */
export async function archiveReader(source: string): Promise<ArchiveReader> {
  if (source === STDIO) return (signal) => readArchive(addAbortSignal(signal, process.stdin));
  const found = await stat(source).catch((error: unknown) => {
    throw new CliError(`cannot read ${source}: ${errorMessage(error)}`);
  });
  if (!found.isDirectory()) return (signal) => readArchive(createReadStream(source, { signal }));
  return async function* (signal) {
    const { child, failure } = startTar(source, "-c", signal);
    yield* child.stdout as AsyncIterable<Buffer>;
    const error = await failure;
    if (error !== null) throw error;
  };
}

async function* readArchive(file: Readable): AsyncGenerator<Buffer> {
  const chunks = file[Symbol.asyncIterator]() as AsyncIterableIterator<Buffer, undefined>;
  const { value: first = Buffer.alloc(0) } = await chunks.next();
  const whole = async function* () {
    yield first;
    yield* chunks;
  };
  const plain = first[0] === GZIP_MAGIC ? Readable.from(whole()).compose(createGunzip()) : whole();
  let tail = Buffer.alloc(0);
  for await (const chunk of plain as AsyncIterable<Buffer>) {
    tail = Buffer.concat([tail, chunk.subarray(-TRAILER.length)]).subarray(-TRAILER.length);
    yield chunk;
  }
  if (!tail.equals(TRAILER)) throw new Error("the input is not a complete tar archive");
}

type ArchiveWriter = (archive: AsyncIterable<Uint8Array>, signal: AbortSignal) => Promise<void>;

/** Checks a destination, and returns the function that writes to it. */
export async function archiveWriter(destination: string): Promise<ArchiveWriter> {
  if (destination === STDIO) {
    if (process.stdout.isTTY) throw new CliError("an archive cannot be written to a terminal; name a file");
    // Other commands exit at once and with success when their reader has gone.
    process.stdout.removeAllListeners("error").on("error", () => undefined);
    return (archive, signal) => pipeline(archive, process.stdout, { signal, end: false });
  }
  if (/\.(?:tar|tar\.gz|tgz)$/.test(destination)) return (...args) => writeFile(destination, ...args);
  const entries = await readdir(destination).catch((error: unknown) => {
    if (errorCode(error) === "ENOENT") return [];
    throw new CliError(`cannot export to ${destination}: ${errorMessage(error)}`);
  });
  if (entries.length > 0) throw new CliError(`cannot export to ${destination}: the directory is not empty`);
  if (!isRoot()) printError("warning: the files will belong to you; to keep their owners, export a tar file");
  return (...args) => writeDirectory(destination, ...args);
}

/** The file appears only once it is complete. */
async function writeFile(path: string, ...[archive, signal]: Parameters<ArchiveWriter>): Promise<void> {
  const partial = `${path}.${process.pid}.partial`;
  const file = createWriteStream(partial, { flags: "wx", mode: 0o600, flush: true });
  try {
    await (path.endsWith("gz")
      ? pipeline(archive, createGzip(), file, { signal })
      : pipeline(archive, file, { signal }));
    await rename(partial, path);
  } finally {
    await rm(partial, { force: true });
  }
}

async function writeDirectory(path: string, ...[archive, signal]: Parameters<ArchiveWriter>): Promise<void> {
  await mkdir(path, { recursive: true, mode: 0o700 });
  const { child, failure } = startTar(path, "-x", signal);
  // tar may exit before it has read the archive's padding, so its exit code decides.
  child.stdin.on("error", () => undefined);
  let error: Error | null = null;
  for await (const chunk of archive) {
    await new Promise((resolve) => child.stdin.write(chunk, resolve));
    if (child.stdin.destroyed && (error = await failure) !== null) break;
  }
  child.stdin.end();
  error ??= await failure;
  if (error !== null) throw error;
}
