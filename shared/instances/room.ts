import { hostParametersOf } from "#shared/registry/queries/instance-policy.ts";
import type { HostLoad } from "#shared/registry/queries/instances.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { heardFrom, type Scene } from "./scene.ts";

const MIB = 1024 * 1024;

/** What a host has for instances, whether they use it already or not. Sizes in MiB. */
export interface HostRoom {
  /** What is left of its memory by everything else that runs there. */
  readonly memory: number;
  /** The same of its disk. */
  readonly disk: number;
  /** And of its volume group; null: it has none. */
  readonly volumes: number | null;
  readonly cores: number;
  readonly spindles: number;
}

/** Null while the host does not answer. */
export function roomOf(scene: Scene, member: Member): HostRoom | null {
  const report = heardFrom(scene, member.peer);
  if (report === null) return null;
  const { facts, instances } = report;
  const storage = facts.live.storage.find(({ kind }) => kind === "persistent");
  return {
    memory: Math.floor(facts.live.memory_free / MIB) + (instances?.used ?? 0),
    disk: instances?.room ?? Math.floor((storage?.free ?? 0) / MIB),
    volumes: instances?.volumes ?? null,
    cores: facts.static.cpu.cores,
    spindles: hostParametersOf(scene.registry, { member }).spindle_count,
  };
}

/** How much of what a host has is in use: of whatever there is least of. 0: nothing, 1: all. */
export function fullness(room: HostRoom, load: HostLoad, vcpuRatio: number): number {
  const parts = [
    [load.memory, room.memory],
    [load.disk, room.disk],
    [room.volumes === null ? 0 : load.volumes, room.volumes ?? 0],
    [load.vcpus, room.cores * vcpuRatio],
  ] as const;
  return Math.max(...parts.map(([used, all]) => (used === 0 ? 0 : used / Math.max(all, 1))));
}
