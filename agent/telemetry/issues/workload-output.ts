import { UnsafePath, WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { WorkloadLogQuery } from "#agent/ports/issues-and-diagnostics.ts";
import { outputLogPath } from "#agent/host/supervision/output-log.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { LOG_BYTES_MAX } from "#shared/lib/limits.ts";

const LINE_END = 0x0a;
/** A file cursor is `inode.offset`. Journal cursors have a different format. */
const FILE_CURSOR = /^(\d+)\.(\d+)$/;

export type OutputChunk = { readonly text: string; readonly cursor: string };
type OutputRange = Pick<WorkloadLogQuery, "lines" | "cursor">;

/** Reads a workload's output from the journal if it runs as a systemd unit, otherwise from its directory. */
export async function readOutput(
  { directory, unit }: { readonly directory: string; readonly unit: string },
  { lines, cursor }: OutputRange,
  privileged: Privileged | null,
): Promise<OutputChunk> {
  if (privileged !== null && !FILE_CURSOR.test(cursor)) {
    const { output = "", cursor: next = cursor } = await privileged({
      do: "tell",
      unit,
      lines,
      after: cursor,
    });
    if (next !== "") return { text: output, cursor: next };
  }
  const chunk = await readFile(outputLogPath(directory), { lines, cursor });
  // Return no file cursor while there is no output, since the workload may yet log to the journal.
  return privileged !== null && cursor === "" && chunk.text === "" ? { text: "", cursor } : chunk;
}

async function readFile(path: string, { lines, cursor }: OutputRange): Promise<OutputChunk> {
  const refused = new AppError("change_refused", {
    what: `read ${path}`,
    reason: "the path is not a regular file",
  });
  await using file = await WorkloadPath.entry(path)
    .open()
    .catch((error: unknown) => {
      if (errorCode(error) === "ENOENT") return null;
      throw error instanceof UnsafePath
        ? refused
        : new AppError("path_error", { path, cause: String(error) });
    });
  if (file === null) return { text: "", cursor: "" };
  const stats = await file.stat();
  if (stats.nlink > 1) throw refused;

  const [, inode, offset] = FILE_CURSOR.exec(cursor) ?? [];
  const isFirst = inode === undefined;
  // A rotated or truncated file is read from the start.
  const known = Number(inode) === stats.ino && Number(offset) <= stats.size ? Number(offset) : 0;
  const from = isFirst ? Math.max(0, stats.size - LOG_BYTES_MAX) : known;
  const length = Math.min(LOG_BYTES_MAX, stats.size - from);
  const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, from);
  const read = buffer.subarray(0, bytesRead);
  // If more data remains, cut at a line end so that no character is split.
  const taken = from + bytesRead < stats.size ? read.lastIndexOf(LINE_END) + 1 || bytesRead : bytesRead;
  const text = read.toString("utf8", 0, taken);
  return { text: isFirst ? lastLines(text, lines) : text, cursor: `${stats.ino}.${from + taken}` };
}

function lastLines(text: string, count: number): string {
  return text
    .split(/(?<=\n)/)
    .slice(-count)
    .join("");
}
