import type { WorkloadPath } from "#agent/files/workload-path.ts";

/** What is said of the data comes first in the file. Bytes. */
const HEAD_BYTES = 1024;
/** Numbers that are not written as text: their lengths by the byte before them. */
const NUMBERS: Readonly<Record<number, number>> = { 0xc0: 1, 0xc1: 2, 0xc2: 4 };

/** How far the data in a dump of Redis goes, and when it was written (milliseconds since 1970); null where it does not say. */
export async function positionInDump(
  path: WorkloadPath,
): Promise<{ readonly position: string; readonly at: number } | null> {
  await using file = await path.open();
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0);
  const head = buffer.subarray(0, bytesRead);
  const [history, offset, time] = ["repl-id", "repl-offset", "ctime"].map((name) => fieldIn(head, name));
  return history === undefined || offset === undefined
    ? null
    : { position: `${history}:${offset}`, at: Number(time ?? 0) * 1000 };
}

/** A field is its name and its value, each behind its length. */
function fieldIn(head: Buffer, name: string): string | undefined {
  const at = head.indexOf(`${String.fromCharCode(name.length)}${name}`, 0, "latin1");
  if (at === -1) return undefined;
  const from = at + 1 + name.length;
  const length = head[from] ?? 0;
  const bytes = NUMBERS[length];
  if (bytes === undefined) return head.toString("latin1", from + 1, from + 1 + length);
  return from + 1 + bytes > head.length ? undefined : String(head.readIntLE(from + 1, bytes));
}
