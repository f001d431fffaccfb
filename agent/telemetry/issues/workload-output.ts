import { UnsafePath, WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { WorkloadLogQuery } from "#agent/ports/issues-and-diagnostics.ts";
import type { LogText } from "#agent/ports/log.ts";
import { outputLogPath } from "#agent/host/supervision/output-log.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { LOG_BYTES_MAX, LOG_LINES_MAX } from "#shared/lib/limits.ts";
import { KEPT_OUTPUT_BYTES_MAX } from "#shared/model/kept-output.ts";

const LINE_END = 0x0a;
/** A file cursor is `inode.offset`. Journal cursors have a different format. */
const FILE_CURSOR = /^(\d+)\.(\d+)$/;

type OutputRange = Pick<WorkloadLogQuery, "lines" | "cursor" | "fromStart">;

/** Where a copy begins in its original file, so that the original's cursors stay valid. */
interface FileOrigin {
  readonly inode: number;
  readonly offset: number;
}

export interface OutputLocation {
  readonly directory: string;
  readonly unit: string;
  /** Set if the directory has a copy of the output. Only a reader with a journal cursor continues in the journal. */
  readonly origin?: FileOrigin;
}

/** Reads a workload's output from the journal if it runs as a systemd unit, otherwise from its directory. */
export async function readOutput(
  location: OutputLocation,
  range: OutputRange,
  privileged: Privileged | null,
): Promise<LogText> {
  const { unit, origin } = location;
  const { lines, cursor, fromStart } = range;
  if (privileged !== null && !FILE_CURSOR.test(cursor) && (origin === undefined || cursor !== "")) {
    const { output = "", cursor: next = cursor } = await privileged({
      do: "tell",
      unit,
      lines: fromStart ? LOG_LINES_MAX : lines,
      after: cursor,
    });
    if (next !== "") return { text: output, cursor: next };
  }
  const chunk = await readFile(location, range);
  // Return no file cursor while there is no output, since the workload may yet log to the journal.
  return privileged !== null && cursor === "" && chunk.text === "" ? { text: "", cursor } : chunk;
}

/** Returns the end of a stopped workload's output, from the start of a line. */
export async function copyOutput(
  { directory, unit }: OutputLocation,
  privileged: Privileged | null,
): Promise<{ readonly data: Buffer; readonly origin: FileOrigin }> {
  const { output = "" } = (await privileged?.({ do: "tell", unit, lines: LOG_LINES_MAX })) ?? {};
  await using log = output === "" ? await openLog(directory) : null;
  if (log === null) return { data: Buffer.from(output), origin: { inode: 0, offset: 0 } };
  const from = Math.max(0, log.size - KEPT_OUTPUT_BYTES_MAX);
  const read = await log.read(from, log.size - from);
  const cut = from === 0 ? 0 : read.subarray(0, -1).indexOf(LINE_END) + 1;
  return { data: read.subarray(cut), origin: { inode: log.inode, offset: from + cut } };
}

async function readFile(
  { directory, origin }: OutputLocation,
  { lines, cursor, fromStart }: OutputRange,
): Promise<LogText> {
  await using log = await openLog(directory);
  if (log === null) return { text: "", cursor: "" };
  const { inode, offset: start } = origin ?? { inode: log.inode, offset: 0 };
  const [, knownInode, knownOffset] = FILE_CURSOR.exec(cursor) ?? [];
  const wantsTail = knownInode === undefined && !fromStart;
  const offset = Math.max(0, Number(knownOffset) - start);
  // A rotated or truncated file is read from the start.
  const known = Number(knownInode) === inode && offset <= log.size ? offset : 0;
  const from = wantsTail ? Math.max(0, log.size - LOG_BYTES_MAX) : known;
  const read = await log.read(from, Math.min(LOG_BYTES_MAX, log.size - from));
  // If more data remains, cut at a line end so that no character is split.
  const taken = from + read.length < log.size ? read.lastIndexOf(LINE_END) + 1 || read.length : read.length;
  const text = read.toString("utf8", 0, taken);
  return { text: wantsTail ? lastLines(text, lines) : text, cursor: `${inode}.${start + from + taken}` };
}

/** Opens the output log in a directory. Returns null if there is none. */
async function openLog(directory: string) {
  const path = outputLogPath(directory);
  const refused = new AppError("change_refused", {
    what: `read ${path}`,
    reason: "the path is not a regular file",
  });
  await using stack = new AsyncDisposableStack();
  const file = stack.use(
    await WorkloadPath.entry(path)
      .open()
      .catch((error: unknown) => {
        if (errorCode(error) === "ENOENT") return null;
        throw error instanceof UnsafePath
          ? refused
          : new AppError("path_error", { path, cause: String(error) });
      }),
  );
  if (file === null) return null;
  const { ino: inode, size, nlink } = await file.stat();
  if (nlink > 1) throw refused;
  const read = async (from: number, length: number): Promise<Buffer> => {
    const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, from);
    return buffer.subarray(0, bytesRead);
  };
  return Object.assign(stack.move(), { inode, size, read });
}

function lastLines(text: string, count: number): string {
  return text
    .split(/(?<=\n)/)
    .slice(-count)
    .join("");
}
