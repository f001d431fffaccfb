import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { HostingDeps } from "#agent/databases/engines/engine-hosting-interface.ts";

const KILL_TIMEOUT_MS = 5000;

/** Ensures that an unresponsive database accepts no writes: kills it if managed, else waits out its lease. */
export async function fence(
  { clock, supervisor }: HostingDeps,
  { managed, workDir }: EngineSetting,
  leaseMs: number,
): Promise<void> {
  if (managed) await supervisor.kill(workDir, { timeoutMs: KILL_TIMEOUT_MS });
  else await clock.sleep(leaseMs);
}
