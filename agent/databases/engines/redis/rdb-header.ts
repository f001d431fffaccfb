import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";

const HEADER_BYTES = 1024;
/** Byte widths of binary-encoded RDB integers, by prefix byte. */
const INTEGER_WIDTHS: Readonly<Record<number, number>> = { 0xc0: 1, 0xc1: 2, 0xc2: 4 };

/** Returns the memory that an RDB file's data used when it was saved, or 0. Null if it is no RDB file. */
export async function memoryOfDump(path: WorkloadPath): Promise<number | null> {
  const head = await headOf(path);
  return /^(?:REDIS\d{4}|VALKEY\d{3})/.test(head.toString("latin1"))
    ? Number(fieldIn(head, "used-mem")) || 0
    : null;
}

/** Returns an RDB file's replication position and creation time (Unix ms), or null if it has no position. */
export async function positionInDump(
  path: WorkloadPath,
): Promise<{ readonly position: string; readonly at: number } | null> {
  const head = await headOf(path);
  const [history, offset, time] = ["repl-id", "repl-offset", "ctime"].map((name) => fieldIn(head, name));
  return history === undefined || offset === undefined
    ? null
    : { position: `${history}:${offset}`, at: Number(time ?? 0) * 1000 };
}

async function headOf(path: WorkloadPath): Promise<Buffer> {
  await using file = await path.open();
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEADER_BYTES), 0, HEADER_BYTES, 0);
  return buffer.subarray(0, bytesRead);
}

/** Reads an RDB header field, stored as a length-prefixed name and value. */
function fieldIn(head: Buffer, name: string): string | undefined {
  const at = head.indexOf(`${String.fromCharCode(name.length)}${name}`, 0, "latin1");
  if (at === -1) return undefined;
  const from = at + 1 + name.length;
  const length = head[from] ?? 0;
  const bytes = INTEGER_WIDTHS[length];
  if (bytes === undefined) return head.toString("latin1", from + 1, from + 1 + length);
  return from + 1 + bytes > head.length ? undefined : String(head.readIntLE(from + 1, bytes));
}
