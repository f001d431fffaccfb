import { liveReportOf, whyUnschedulable, type ClusterView } from "#shared/instances/cluster-view.ts";
import { hostCapacityOf } from "#shared/instances/host-capacity.ts";
import { zoneOf, type Evaluation } from "#shared/instances/host-evaluation.ts";
import { HostRanking } from "#shared/instances/host-ranking.ts";
import type { AllocationFailure } from "#shared/instances/host-selection.ts";
import { offerFor, whyWrongArchitecture } from "#shared/instances/image-offers.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { hostLoad } from "#shared/registry/queries/host-load.ts";
import { reservedMibOf } from "#shared/registry/queries/instance-volumes.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { memoryOfUsers, volumeLoadOf, type VolumeSet } from "#shared/registry/queries/volumes.ts";
import type { Member } from "#shared/registry/records/member.ts";

// Chooses the hosts of volumes: for a new one, for a move, and for a replica.

/** What volumes and their users need of a host. Sizes are in MiB. */
export interface VolumeNeeds {
  readonly disk: number;
  readonly memory: number;
  readonly users: readonly Parameters<typeof offerFor>[2][];
}

interface Choice {
  readonly among?: ReadonlySet<MemberId> | undefined;
  /** The owner. The other host should be in its host group, and in another rack. */
  readonly beside?: MemberId;
  /** Set if the host is to keep a replica. One without the memory for the users is then better than none. */
  readonly isForReplica?: boolean;
  /** Memory that a manifest's earlier volumes claim for their users, by host. */
  readonly planned?: ReadonlyMap<MemberId, number>;
}

export type VolumePlacement = { readonly host: Member } | AllocationFailure;

/** Each outweighs the later ones together. */
const PENALTIES = { lacksMemory: 8, otherGroup: 4, cannotReplicate: 2, lastResort: 1 };

/** What a host already stores of the set counts as its load, so it is not needed again. */
export function needsOf({ volumes, users }: VolumeSet, peer?: MemberId): VolumeNeeds {
  const missing = volumes.filter(({ replica }) => peer === undefined || replica?.host !== peer);
  return {
    disk: missing.reduce((sum, one) => sum + reservedMibOf(one), 0),
    memory: memoryOfUsers(users),
    users,
  };
}

export function placeVolumes(view: ClusterView, needs: VolumeNeeds, choice: Choice = {}): VolumePlacement {
  const { among, beside } = choice;
  const owner = view.registry.members.get(beside ?? "");
  const hosts = membersByUid(view.registry).filter(
    ({ peer }) => peer !== beside && among?.has(peer) !== false,
  );
  const byZone = new Map(owner === undefined ? [] : [[zoneOf(view, owner), 1]]);
  const { best, rejections } = new HostRanking(
    hosts.map((host) => evaluate(view, host, needs, choice)),
    { byHost: new Map(), byZone },
  );
  if (best !== undefined) return { host: best.host };
  return { host: null, reasons: rejections.length > 0 ? rejections : ["there is no other host"] };
}

/** Returns why a host can neither send nor keep a replica, as a phrase to follow its name, or null if it can. */
export function whyNoReplicasOn(view: ClusterView, peer: MemberId): string | null {
  const offer = view.membership.view(peer).report?.instances?.containerVolumes;
  return offer === undefined ? "does not run containers" : (offer.whyNoReplicas ?? null);
}

function evaluate(view: ClusterView, host: Member, needs: VolumeNeeds, choice: Choice): Evaluation {
  const [{ registry }, { peer }] = [view, host];
  const { among, beside = "", isForReplica = false, planned } = choice;
  const [offer, capacity] = [liveReportOf(view, peer)?.instances, hostCapacityOf(view, host)];
  const [unfit, group, whyNoReplicas] = [
    whyUnschedulable(view, host),
    groupOf(registry, host),
    whyNoReplicasOn(view, peer),
  ];
  if (unfit !== null || capacity === null) return { host, reason: unfit ?? "is not responding" };
  if (whyNoReplicas !== null && (isForReplica || offer?.containerVolumes === undefined))
    return { host, reason: whyNoReplicas };
  if (group?.allocPolicy === "unallocable" && among === undefined)
    return { host, reason: "is in an unallocable group" };
  for (const user of needs.users) {
    const offered = offerFor(registry, offer, user);
    const reason = typeof offered === "string" ? offered : whyWrongArchitecture(view, peer, user.system);
    if (reason !== null) return { host, reason };
  }
  const [load, volumes] = [hostLoad(registry, peer), volumeLoadOf(registry, peer)];
  const disk = load.disk + volumes.disk + needs.disk;
  if (needs.disk > 0 && disk > capacity.disk) return { host, reason: "does not have enough disk space" };
  const standby = isForReplica ? (volumes.standby.get(beside) ?? 0) : 0;
  const memory = load.memory + (planned?.get(peer) ?? 0) + standby + needs.memory;
  const lacksMemory = needs.memory > 0 && memory > capacity.memory;
  if (lacksMemory && !isForReplica) return { host, reason: "does not have enough memory" };
  const owner = registry.members.get(beside);
  const penalty =
    (lacksMemory ? PENALTIES.lacksMemory : 0) +
    (owner !== undefined && groupOf(registry, owner)?.uuid !== group?.uuid ? PENALTIES.otherGroup : 0) +
    (whyNoReplicas === null ? 0 : PENALTIES.cannotReplicate) +
    (group?.allocPolicy === "last_resort" ? PENALTIES.lastResort : 0);
  // A sum, so that small volumes spread too.
  const fullness = memory / Math.max(1, capacity.memory) + disk / Math.max(1, capacity.disk);
  return { host, zone: zoneOf(view, host), capacity, penalty, fullness };
}
