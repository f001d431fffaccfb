import { isRebooting, liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { REBOOT_MS_MAX } from "#shared/lib/limits.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { isInSyncOn, type VolumeSet } from "#shared/registry/queries/volumes.ts";
import { needsOf, placeVolumes, whyNoReplicasOn } from "./placement.ts";

// Decides, on a set's owner, which host keeps its replicas. They are all on one host, which can then take the set over.

/** How long a host may be down before the replicas that it has missed writes for are built elsewhere. */
export const REPLACE_REPLICA_MS = 30_000;

interface ReplicaFacts {
  /** How long a host has been down. */
  readonly downMs: (peer: MemberId) => number;
  /** The hosts that are up, but to which resyncs keep failing. */
  readonly failing: ReadonlySet<MemberId>;
}

/** Only the owner knows how long it has waited for a host, and which have failed it. */
const NO_FAULTS: ReplicaFacts = { downMs: () => 0, failing: new Set() };

/** Returns the host for a set's replicas, or why there is none. */
export function replicaHostOf(
  view: ClusterView,
  set: VolumeSet,
  facts = NO_FAULTS,
): { readonly peer: MemberId } | { readonly why: string } {
  const { volumes, host: owner } = set;
  const next = volumes.find((one) => one.next !== null)?.next ?? null;
  if (next !== null) return { peer: next };
  const own = whyNoReplicasOn(view, owner);
  if (own !== null) return { why: `its host ${own}` };
  const syncedMib = (peer: MemberId): number =>
    volumes.reduce((sum, one) => sum + (isInSyncOn(one, peer) ? one.size : 0), 0);
  const holders = [...new Set(volumes.flatMap(({ replica }) => replica?.host ?? []))]
    .filter((peer) => view.registry.members.has(peer))
    .toSorted((a, b) => syncedMib(b) - syncedMib(a));
  const kept = holders.find((peer) => isUsable(view, set, peer, facts));
  if (kept !== undefined) return { peer: kept };
  const others = [...view.registry.members.keys()].filter((peer) => !holders.includes(peer));
  const placeAmong = (peers: readonly MemberId[]) =>
    placeVolumes(view, needsOf(set), { beside: owner, isForReplica: true, among: allocable(view, peers) });
  const preferred = placeAmong(others.filter((peer) => !facts.failing.has(peer)));
  // A host to which resyncs have failed may have recovered, so it is better than one that is down.
  const isHeld = holders.some((peer) => liveReportOf(view, peer) !== null);
  const found = preferred.host !== null || isHeld ? preferred : placeAmong(others);
  // An outdated replica is still worth more than none.
  const peer = found.host?.peer ?? holders[0];
  return peer === undefined ? { why: found.host === null ? found.reasons.join("; ") : "" } : { peer };
}

function allocable({ registry }: ClusterView, peers: Iterable<MemberId>): ReadonlySet<MemberId> {
  return new Set(
    [...peers].filter(
      (peer) => groupOf(registry, registry.members.get(peer) ?? {})?.allocPolicy !== "unallocable",
    ),
  );
}

function isUsable(
  view: ClusterView,
  { volumes }: VolumeSet,
  peer: MemberId,
  { downMs, failing }: ReplicaFacts,
): boolean {
  if (view.registry.members.get(peer)?.outOfService === "offline" || failing.has(peer)) return false;
  if (liveReportOf(view, peer) !== null) return true;
  // A replica that is in sync may work without its agent, and a host that reboots needs only the changes.
  const hasMissedWrites = volumes.some(({ replica }) => replica?.host === peer && replica.state === "behind");
  return downMs(peer) < (hasMissedWrites && !isRebooting(view, peer) ? REPLACE_REPLICA_MS : REBOOT_MS_MAX);
}
