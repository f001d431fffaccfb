import { whyNoTakeover } from "#shared/instances/failover.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { lackingOn, type VolumeSet } from "#shared/registry/queries/volumes.ts";
import type { RegistryState } from "#shared/registry/state.ts";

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
}

export function isTakeoverDue(
  registry: RegistryState,
  set: VolumeSet,
  self: MemberId,
  { downMs, silentMs }: TakeoverFacts,
): boolean {
  if (downMs === null || silentMs < OWNER_SILENCE_MS) return false;
  if (lackingOn(set, self) !== undefined || whyNoTakeover(registry, set) !== null) return false;
  return downMs >= (set.users.some(({ wanted: desired }) => desired === "up") ? OWNER_SILENCE_MS : UNUSED_MS);
}
