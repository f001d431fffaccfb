import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";

const HEADER_BYTES = 1024;
/** Byte widths of binary-encoded RDB integers, by prefix byte. */
const INTEGER_WIDTHS: Readonly<Record<number, number>> = { 0xc0: 1, 0xc1: 2, 0xc2: 4 };

/** The first release that wrote each RDB version. An unknown version is left for the engine to validate. */
const FORMATS: Readonly<Record<string, EngineRelease>> = {
  REDIS0010: { product: "redis", version: "7.0" },
  REDIS0011: { product: "redis", version: "7.2" },
  REDIS0012: { product: "redis", version: "7.4" },
  REDIS0013: { product: "redis", version: "8.6" },
  REDIS0014: { product: "redis", version: "8.8" },
  VALKEY080: { product: "valkey", version: "9.0" },
};

/** Returns an RDB file's format, and the memory that its data used when it was saved (or 0). Null for other files. */
export async function describeDump(
  path: WorkloadPath,
): Promise<{ readonly format: EngineRelease | null; readonly memoryBytes: number } | null> {
  const head = await headOf(path);
  const [signature] = /^(?:REDIS\d{4}|VALKEY\d{3})/.exec(head.toString("latin1")) ?? [];
  if (signature === undefined) return null;
  return { format: FORMATS[signature] ?? null, memoryBytes: Number(fieldIn(head, "used-mem")) || 0 };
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
