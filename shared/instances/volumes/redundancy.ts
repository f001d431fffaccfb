import { liveReportOf, whyUnschedulable, type ClusterView } from "#shared/instances/cluster-view.ts";
import { whyNoTakeover } from "#shared/instances/failover.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { VolumeReport } from "#shared/model/volume-reports.ts";
import { withHostNames } from "#shared/registry/queries/members.ts";
import { isInSyncOn, standbyOf, type VolumeSet } from "#shared/registry/queries/volumes.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { whyNoReplicasOn } from "./placement.ts";
import { replicaHostOf } from "./replica-host.ts";

// Whether a volume has the copies that it should, for status, metrics and reboots.

/** The Debian packages that a host needs to replicate volumes, as arguments of `apt-get install`. */
export const REPLICATION_PACKAGES = "qemu-utils qemu-system-common nbdkit libnbd-bin";

export type Redundancy =
  /** `single` is by choice. `plain` gets its replica once its users have stopped. `host_down` refers to the owner. */
  | { readonly state: "redundant" | "single" | "plain" | "host_down" }
  /** The owner brings a replica on that host up to date, as soon as the host is up. */
  | { readonly state: "syncing"; readonly peer: MemberId }
  | { readonly state: "no_host"; readonly why: string };

/** Returns the owner's report, whose `why` has the hosts' names in place of their IDs. */
export function reportOfVolume(view: ClusterView, { id, host }: Volume): VolumeReport | undefined {
  const report = liveReportOf(view, host)?.instances?.containerVolumes?.reports.find((one) => one.id === id);
  return report?.why === undefined ? report : { ...report, why: withHostNames(view.registry, report.why) };
}

export function redundancyOf(view: ClusterView, set: VolumeSet, volume: Volume): Redundancy {
  const { members } = view.registry;
  if (!members.has(set.host) || liveReportOf(view, set.host) === null) return { state: "host_down" };
  if (volume.replicas === 1) return { state: "single" };
  const isUsable = (peer: MemberId): boolean =>
    members.has(peer) && members.get(peer)?.outOfService !== "offline";
  const isSynced = (peer: MemberId): boolean => isUsable(peer) && isInSyncOn(volume, peer);
  if (!volume.made || isSynced(standbyOf(set) ?? "")) return { state: "redundant" };
  if (members.size === 1) return { state: "no_host", why: "the cluster has only one host" };
  if (reportOfVolume(view, volume)?.mode === "plain" && whyNoReplicasOn(view, set.host) === null)
    return { state: "plain" };
  const found = replicaHostOf(view, set);
  if ("why" in found) return { state: "no_host", why: found.why };
  if (isSynced(found.peer)) return { state: "redundant" };
  return isUsable(found.peer)
    ? { state: "syncing", peer: found.peer }
    : { state: "no_host", why: "the replica's host is offline, and no other can replace it" };
}

/** Returns the host to which the shutdown of a set's owner hands it over, or null if it stays. */
export function switchoverHostOf(view: ClusterView, set: VolumeSet): Member | null {
  const standby = view.registry.members.get(standbyOf(set) ?? "");
  if (standby === undefined || whyNoTakeover(view.registry, set) !== null) return null;
  return whyUnschedulable(view, standby) === null ? standby : null;
}
