import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { hasOnlyVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { volumeSetOf } from "#shared/registry/queries/volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { redundancyOf, reportOfVolume, type Redundancy } from "./redundancy.ts";

/** How safe a volume's data is now. `reason` says why it does not have two copies. */
export interface VolumeState {
  readonly state: "creating" | "two_copies" | "resyncing" | "one_copy" | "host_down";
  readonly reason: string | null;
}

export function volumeStateOf(view: ClusterView, volume: Volume): VolumeState {
  const redundancy = redundancyOf(view, volumeSetOf(view.registry, volume), volume);
  if (redundancy.state === "host_down") return { state: "host_down", reason: describeReplica(view, volume) };
  if (!volume.made) return { state: "creating", reason: null };
  const reason = whyOneCopy(view, volume, redundancy);
  if (reason !== null) return { state: "one_copy", reason };
  return { state: redundancy.state === "redundant" ? "two_copies" : "resyncing", reason };
}

function describeReplica({ registry }: ClusterView, { replica }: Volume): string {
  if (replica === undefined || replica.madeAt !== undefined) return "it has no complete replica";
  return `its replica on ${nameOf(registry, replica.host)} is ${replica.state === "behind" ? "behind" : "in sync"}`;
}

/** Returns null if the volume has a second copy, or is getting one. */
function whyOneCopy(view: ClusterView, volume: Volume, redundancy: Redundancy): string | null {
  const [{ replica }, { why = null, resynced } = {}] = [volume, reportOfVolume(view, volume)];
  if (replica !== undefined && liveReportOf(view, replica.host) === null)
    return `its replica's host ${nameOf(view.registry, replica.host)} is not responding`;
  if (redundancy.state === "redundant" || resynced !== undefined) return null;
  if (redundancy.state === "single") return "it has `replicas: 1`";
  if (redundancy.state === "no_host") return `no replica is possible: ${redundancy.why}`;
  return why ?? (redundancy.state === "plain" ? "it gets its replica when its users next start" : null);
}

/** Says why an instance's own volumes have no records, and so can be neither replicated nor mounted without it. */
export function whyNoRecord(instance: Instance): { cause: "change" | "disks" | "upgrade"; why: string } {
  const { host, made, source, diskTemplate } = instance;
  if (host === null || !made || source !== null)
    return { cause: "change", why: "the container is being created or moved" };
  return hasOnlyVolumes(instance) && diskTemplate === "file"
    ? { cause: "upgrade", why: "the cluster's upgrade is not complete" }
    : { cause: "disks", why: "the container also has `disks` or a `disk_template`" };
}
