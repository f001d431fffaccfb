import { hostParametersOf } from "#shared/registry/queries/instance-policy.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { liveReportOf, type ClusterView } from "./cluster-view.ts";
import type { HostUsage } from "#shared/registry/queries/host-load.ts";

const MIB = 1024 * 1024;

/** A host's total capacity for instances, including what they already use. Sizes are in MiB. */
export interface HostCapacity {
  /** Host memory for instances: what is free plus what they already use. */
  readonly memory: number;
  /** Host disk space for instances: what is free plus what they already use. */
  readonly disk: number;
  /** Capacity of the host's volume group, or null if it has none. */
  readonly volumes: number | null;
  readonly cores: number;
  readonly spindles: number;
}

/** Returns a host's total capacity for instances, or null while it is unresponsive. */
export function hostCapacityOf(view: ClusterView, member: Member): HostCapacity | null {
  const report = liveReportOf(view, member.peer);
  if (report === null) return null;
  const { facts, instances } = report;
  const storage = facts.live.storage.find(({ kind }) => kind === "persistent");
  return {
    memory: Math.floor(facts.live.memory_free / MIB) + (instances?.used ?? 0),
    disk: instances?.room ?? Math.floor((storage?.free ?? 0) / MIB),
    volumes: instances?.volumes ?? null,
    cores: facts.static.cpu.cores,
    spindles: hostParametersOf(view.registry, { member }).spindle_count,
  };
}

/** Returns the utilization of a host's scarcest resource, from 0 (unused) to 1 (full). */
export function utilization(capacity: HostCapacity, load: HostUsage, vcpuRatio: number): number {
  const parts = [
    [load.memory, capacity.memory],
    [load.disk, capacity.disk],
    [capacity.volumes === null ? 0 : load.volumes, capacity.volumes ?? 0],
    [load.vcpus, capacity.cores * vcpuRatio],
  ] as const;
  return Math.max(...parts.map(([used, all]) => (used === 0 ? 0 : used / Math.max(all, 1))));
}
