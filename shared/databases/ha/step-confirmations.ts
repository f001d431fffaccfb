import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { mayHaveWriter } from "./confirmations.ts";
import { releaseMsOf } from "./primary-decisions.ts";
import type { Step } from "./step-types.ts";

// A replica's side of confirmations.ts. One that has stopped confirming follows itself until a new primary is open.

/** Whether the replica has yet to stop confirming writes for the current election. */
export function mustStopConfirming(now: Step, record: Primary | undefined): boolean {
  const { state, registry, local, role, nowMs } = now;
  const { config } = state;
  if (record === undefined || !mayHaveWriter(record) || config.confirmsFrom === record.term) return false;
  if (role.type !== "none" || appliedSetOf(registry, local.uuid)?.promise !== "safe") return false;
  if (config.vacancy?.term !== record.term) config.vacancy = { term: record.term, sinceMs: nowMs };
  // In a switchover, the successor needs the primary's last writes. An election follows only if that takes too long.
  return record.next === null || now.isDue(config.vacancy.sinceMs + releaseMsOf(record));
}

/** Whether the replica has ever stopped confirming the writes of its current set. */
export function hasStoppedConfirming({ local, assignment }: Step): boolean {
  return assignment !== null && local.stoppedConfirming?.replicaset === assignment.replicaset;
}

/** Whether the registry is older than that election, as it can be after the agent's restart. Its primary is deposed. */
export function predatesElection(now: Step): boolean {
  const { incarnation, term = 0 } = now.local.stoppedConfirming ?? {};
  const { cluster, index } = now.registry;
  return hasStoppedConfirming(now) && incarnation === (cluster?.incarnation ?? 0) && index < term;
}
