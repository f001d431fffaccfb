import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { killMessage, warningLine } from "#shared/lib/log-warnings.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { jobsAwaiting } from "#shared/scaling-groups/awaiting-jobs.ts";
import type { Drivers } from "./drivers/driver-interface.ts";

const QUORUM_TIMEOUT_MS = 2500;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly log: Log;
  readonly drivers: Drivers;
}

/**
 * Reports that an instance was killed because it did not stop in time: in the agent's log, in its own output, and in
 * the jobs that wait for it. Never rejects, because the stop must go on.
 */
export async function reportKill(
  { registry, log, drivers }: Deps,
  instance: Instance,
  afterS: number,
): Promise<void> {
  const { uuid, name, kind } = instance;
  log.warn({ name, stop_timeout_s: afterS }, "killed an instance that did not stop in time");
  const text = killMessage(name, afterS);
  const jobs = jobsAwaiting(registry.state, instance);
  const onError = (err: unknown): void => log.warn({ err }, "failed to report the kill of an instance");
  if (INSTANCE_KINDS[kind].hasOutput)
    await drivers.process.appendOutput?.(uuid, `muster: ${text}`).catch(onError);
  if (jobs.length === 0) return;
  await registry
    .submit({ type: "job.log", jobs, text: warningLine(text) }, { by: "agent", timeoutMs: QUORUM_TIMEOUT_MS })
    .catch(onError);
}
