import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import type { LeaseHandler } from "#agent/databases/engines/watchdog/lease-handler-interface.ts";

export const LEASE_FILE = "muster.lease";
/** Fixed length, so that each lease record fully overwrites the previous one. */
const RECORD_CHARS = 48;
const READABLE = 0o644;

/** For the engines that enforce their leases themselves. */
export const LEASES_BY_FILE: LeaseHandler<"tarantool" | "postgres"> = {
  extend: ({ workDir }, lease) => writeLeaseFile(workDir, lease),
  delegate: async () => {},
  enforcement: null,
};

/**
 * Writes the lease expiry to a file. After a long command, Tarantool handles queued client requests before the agent's
 * renewal, so it checks this file first. The lease watchdog renews only through this file. Overwrites in place,
 * because the disk may be full.
 */
export async function writeLeaseFile(directory: string, { term, untilMs }: Lease): Promise<void> {
  const text = `${term} ${Math.floor(untilMs)}`.padEnd(RECORD_CHARS - 1);
  await using file = await new WorkloadPath(directory).below(LEASE_FILE).open("upsert", READABLE);
  await file.write(`${text}\n`, 0);
  // The service's umask would hide the file from an isolated Tarantool, which runs as another user.
  if (((await file.stat()).mode & READABLE) !== READABLE) await file.chmod(READABLE);
}
