import { WorkloadPath } from "#agent/files/workload-path.ts";
import type { Lease } from "#agent/databases/engines/engine.ts";

const NAME = "muster.lease";
/** Fixed length, so that each lease record fully overwrites the previous one. */
const CHARS = 48;

/**
 * Writes the lease expiry to a file. After a long command, Tarantool handles queued client requests before the agent's
 * renewal, so it checks this file first. Overwrites in place, because the disk may be full.
 */
export async function noteLease(folder: string, { term, untilMs }: Lease): Promise<void> {
  const text = `${term} ${Math.floor(untilMs)}`.padEnd(CHARS - 1);
  await using file = await new WorkloadPath(folder).below(NAME).open("upsert", 0o644);
  await file.write(`${text}\n`, 0);
}
