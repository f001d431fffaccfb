import { ENGINE_LEASE_MS, ENGINE_RESTART_GRACE_MS } from "#shared/lib/limits.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import type { Held } from "./desired-replication-role.ts";
import type { Event, Step, Tenure } from "./step-types.ts";
import { SLOW_MS, STABLE_MS } from "./timing.ts";

// A host that is short of CPU may miss a renewal although it is alive, so its primaries take long leases. The leader
// waits for as long as the registry says, which therefore has to know of a long lease until that has expired.

/** The weight of one renewal in the average delay. With the cap on each, only a series of slow ones counts. */
const WEIGHT = 1 / 8;
const SAMPLE_MAX = 3 * SLOW_MS;

/** Returns the length of the next lease, and keeps the registry informed. */
export function adaptLeaseLength(now: Step, held: Held, tenure: Tenure): number {
  const { nowMs, state } = now;
  const isSlow = held.hasBegun && nowMs - tenure.slowMs < STABLE_MS;
  tenure.isLeaseLong &&= isSlow;
  if (tenure.isLeaseLong) return held.leaseMs ?? ENGINE_LEASE_MS;
  const hasExpired = nowMs - tenure.longLeaseMs > (held.leaseMs ?? Infinity);
  if (isSlow) announceLease(now, held, ENGINE_RESTART_GRACE_MS);
  else if (hasExpired && state.running["acquireLease"] === undefined) announceLease(now, held, null);
  return ENGINE_LEASE_MS;
}

/** The change is conditional, so that one that timed out cannot take effect after a later one. */
export function announceLease(
  { start, registry }: Step,
  { replicaset, term }: Held,
  leaseMs: number | null,
): void {
  start({
    type: "submit",
    command: { type: "master.serve", replicaset, term, lease_ms: leaseMs },
    expect: { topic: "masters", id: replicaset, version: versionOf(registry, "masters", replicaset) },
  });
}

export function recordLeaseLength({ nowMs }: Step, tenure: Tenure, event: Event): void {
  if (!("startedMs" in event) || event.failure !== undefined) return;
  if (event.type === "submit" && event.command.type === "master.serve")
    tenure.isLeaseLong = event.command.lease_ms !== null && event.command.term === tenure.held.term;
  if (event.type === "acquireLease" && event.leaseMs > ENGINE_LEASE_MS) tenure.longLeaseMs = nowMs;
  if (event.type !== "extendLease") return;
  tenure.delayMs += WEIGHT * (Math.min(nowMs - event.startedMs, SAMPLE_MAX) - tenure.delayMs);
  if (tenure.delayMs > SLOW_MS) tenure.slowMs = nowMs;
}
