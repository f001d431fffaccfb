import { addAbortSignal } from "node:stream";

import type { SqlDumpDriver } from "#agent/databases/engines/import-interface.ts";
import {
  DUMP_TRAILER_BYTES,
  type DumpRequest,
} from "#agent/databases/engines/postgres/guard/dump-messages.ts";
import { GUARD_SOCKET } from "#agent/databases/engines/postgres/guard/messages.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";

/** Yields an archive in pg_dump's custom format, which the guard makes with the data's own major version. */
export async function* exportDump(
  ...[{ workDir, login }, signal]: Parameters<SqlDumpDriver["save"]>
): AsyncGenerator<Buffer> {
  const socket = addAbortSignal(signal, new WorkloadPath(workDir).below(GUARD_SOCKET).connectSync());
  const request: DumpRequest = { type: "dump", database: login.name };
  socket.write(`${JSON.stringify(request)}\n`);
  let tail = Buffer.alloc(0);
  for await (const chunk of socket as AsyncIterable<Buffer>) {
    const bytes = Buffer.concat([tail, chunk]);
    tail = bytes.subarray(-DUMP_TRAILER_BYTES);
    yield bytes.subarray(0, bytes.length - tail.length);
  }
  const trailer = tail.toString().trimEnd();
  if (trailer === "ok") return;
  const [, reason = "the replica has stopped"] = /^error: (.*)/.exec(trailer) ?? [];
  throw new Error(`pg_dump failed: ${reason}`);
}
