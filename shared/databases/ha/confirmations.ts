import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";

// A primary may outlive its lease, if every process that enforces that has stalled. It then acknowledges whatever its
// replicas confirm, also after an election has read their positions. So a replica of a `safe` set first stops confirming
// the old terms' writes, durably, as a Raft server does when it votes. The election counts only those that have, and
// needs so many that the others make no write quorum.

/** Whether the election in a `safe` set must assume that the last primary still runs. A final position disproves that. */
export function mayHaveWriter({ node, begun, position, restore }: Primary): boolean {
  return node === null && begun === true && position === null && restore?.awaited !== true;
}

/** Whether a replica of a `safe` set may yet confirm a write that its report lacks. */
export function mayConfirmMore(primary: Primary | null, report: EngineReport | null): boolean {
  return primary !== null && mayHaveWriter(primary) && (report?.confirmsFrom ?? Infinity) < primary.term;
}
