import { byText } from "#shared/lib/canonical-json.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { volumeGroupUsageOf } from "./instance-disks.ts";
import { assignedHostOf, hasLocalDisks } from "./instances.ts";
import { reservedMibOf } from "./instance-volumes.ts";

type State = Pick<RegistryState, "instances">;
type Sized = Pick<Instance, "memory" | "vcpus" | "spindles" | "disks" | "diskTemplate" | "wanted">;

/** Total resources used by a host's instances. Sizes are in MiB. */
export interface HostUsage {
  readonly count: number;
  readonly memory: number;
  /** Local storage in use: `disk` in files, `volumes` in the volume group. */
  readonly disk: number;
  readonly volumes: number;
  readonly vcpus: number;
  readonly spindles: number;
}

/** Whether a host runs an instance, and whether it stores its disks, as factors of 0 or 1. */
interface Share {
  readonly runs: number;
  readonly stores: number;
}

const UNUSED: HostUsage = { count: 0, memory: 0, disk: 0, volumes: 0, vcpus: 0, spindles: 0 };

const byHost = defineIndex((one: Instance) => [
  assignedHostOf(one),
  one.migration?.to,
  one.reservedOn,
  one.replica?.host,
]);
const runsOn = (one: Instance, peer: MemberId): boolean =>
  assignedHostOf(one) === peer || one.migration?.to === peer || one.reservedOn === peer;

/** Returns a host's load, including incoming moves and disk replicas. */
export function hostLoad({ instances }: State, peer: MemberId): HostUsage {
  return byHost(instances).summary(peer, totalUsage);
}

/** Equals the memory of `hostLoad`, and costs less while the host's instances change. */
export function memoryOn({ instances }: State, peer: MemberId): number {
  let sum = 0;
  for (const one of byHost(instances).get(peer))
    if (one.wanted !== "offline" && runsOn(one, peer)) sum += one.memory.max;
  return sum;
}

/** Returns, by name, a host's instances including incoming moves, and those whose disk replica it holds. */
export function instancesOn({ instances }: State, peer: MemberId) {
  const all = [...byHost(instances).get(peer)].sort((a, b) => byText(a.name, b.name));
  return {
    instances: all.filter((one) => runsOn(one, peer)),
    replicas: all.filter(({ replica }) => replica?.host === peer),
  };
}

export function shareOf(instance: Instance, peer: MemberId): Share {
  const runs = runsOn(instance, peer);
  return { runs: Number(runs), stores: Number(runs || instance.replica?.host === peer) };
}

/** Adds an instance to a host's load. An offline instance uses only disk space. */
export function withUsage(load: HostUsage, instance: Sized, { runs, stores }: Share): HostUsage {
  const live = instance.wanted === "offline" ? 0 : runs;
  const isInFiles = hasLocalDisks(instance) && !DISK_TEMPLATES[instance.diskTemplate].inVolumes;
  return {
    count: load.count + runs,
    memory: load.memory + live * instance.memory.max,
    disk:
      load.disk +
      (isInFiles ? stores * instance.disks.reduce((sum, disk) => sum + reservedMibOf(disk), 0) : 0),
    volumes: load.volumes + stores * volumeGroupUsageOf(instance),
    // Rounding makes a sum of fractions exact, in any order.
    vcpus: (Math.round(1000 * load.vcpus) + live * Math.round(1000 * instance.vcpus)) / 1000,
    spindles: load.spindles + live * spindlesOf(instance),
  };
}

/** An instance without disks causes no disk I/O. */
export function spindlesOf({ disks, spindles }: Sized): number {
  return disks.length === 0 ? 0 : spindles;
}

function totalUsage(instances: ReadonlySet<Instance>, peer: MemberId): HostUsage {
  return instances.values().reduce((load, one) => withUsage(load, one, shareOf(one, peer)), UNUSED);
}
