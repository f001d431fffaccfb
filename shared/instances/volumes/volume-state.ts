import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { VolumeReport } from "#shared/model/volume-reports.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { volumeSetOf } from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { replicaHostOf } from "./replica-host.ts";

/** How safe a volume's data is now. `reason` says why it does not have two copies. */
export interface VolumeState {
  readonly state: "creating" | "two_copies" | "resyncing" | "one_copy" | "host_down";
  readonly reason: string | null;
}

export function volumeReportOf(view: ClusterView, { id, host }: Volume): VolumeReport | undefined {
  return liveReportOf(view, host)?.instances?.containerVolumes?.reports.find((one) => one.id === id);
}

export function volumeStateOf(view: ClusterView, volume: Volume): VolumeState {
  if (liveReportOf(view, volume.host) === null)
    return { state: "host_down", reason: describeReplica(view, volume) };
  if (!volume.made) return { state: "creating", reason: null };
  const reason = whyOneCopy(view, volume);
  if (reason !== null) return { state: "one_copy", reason };
  return { state: (volume.replica?.state ?? "behind") === "behind" ? "resyncing" : "two_copies", reason };
}

function describeReplica({ registry }: ClusterView, { replica }: Volume): string {
  if (replica === undefined || replica.madeAt !== undefined) return "it has no complete replica";
  return `its replica on ${nameOf(registry, replica.host)} is ${replica.state === "behind" ? "behind" : "in sync"}`;
}

/** Returns null if the volume has a second copy, or is getting one. */
function whyOneCopy(view: ClusterView, volume: Volume): string | null {
  const [{ registry }, { replica }, report] = [view, volume, volumeReportOf(view, volume)];
  if (replica === undefined) {
    if (volume.replicas === 1) return "it has `replicas: 1`";
    const facts = { downMs: () => 0, failing: new Set<never>() };
    const found = replicaHostOf(view, volumeSetOf(registry, volume), facts);
    if ("why" in found) return `no replica is possible: ${found.why}`;
  } else if (liveReportOf(view, replica.host) === null) {
    return `its replica's host ${nameOf(registry, replica.host)} is not responding`;
  } else if (replica.state !== "behind" || report?.resynced !== undefined) return null;
  return report?.why ?? (report?.mode === "plain" ? "it gets its replica when its users next start" : null);
}
