import { whyNoTakeover } from "#shared/instances/failover.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { lackingOn, type VolumeSet } from "#shared/registry/queries/volumes.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { OwnerFault } from "#shared/model/volume-reports.ts";

// Decides, on the host of a set's replicas, when to take it over. These times decide only when service resumes: the
// registry refuses a takeover that would lose a write, and the former owner can acknowledge none afterwards.

/** An owner whose replica has not responded for this long stops its users; see agent/privileged/volumes/heartbeat.pl. */
const OWNER_SILENCE_MS = 8000;
/** Volumes that nothing needs now stay with an owner whose agent merely restarts. */
const UNUSED_MS = 60_000;

export interface TakeoverFacts {
  /** How long the owner's agent has been down, or null if it is up. */
  readonly downMs: number | null;
  /** The time since the owner last sent anything to one of the replicas. It sends heartbeats without its agent. */
  readonly silentMs: number;
  /** What the owner reports about any volume of the set. */
  readonly faults: readonly (OwnerFault | undefined)[];
}

export function isTakeoverDue(
  registry: RegistryState,
  set: VolumeSet,
  self: MemberId,
  { downMs, silentMs, faults }: TakeoverFacts,
): boolean {
  if (lackingOn(set, self) !== undefined) return false;
  if (faults.includes("copy")) return true;
  if (silentMs < OWNER_SILENCE_MS || whyNoTakeover(registry, set) !== null) return false;
  const isNeeded = set.users.some(({ wanted: desired }) => desired === "up");
  if (downMs === null) return isNeeded && faults.includes("control");
  return downMs >= (isNeeded ? OWNER_SILENCE_MS : UNUSED_MS);
}
