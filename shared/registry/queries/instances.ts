import { oneOffOwnerOf } from "#shared/model/before-release.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import { volumeGroupUsageOf } from "./instance-disks.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type State = Pick<RegistryState, "instances">;

export function instancesByName({ instances }: State): Instance[] {
  return [...instances.values()].toSorted((a, b) => byText(a.name, b.name));
}

export function instanceNamed({ instances }: State, name: string): Instance | undefined {
  const lowerName = name.toLowerCase();
  for (const one of instances.values())
    if (one.name.length === lowerName.length && one.name.toLowerCase() === lowerName) return one;
  return undefined;
}

/** Whether an instance belongs to no scaling group, and is no one-off instance. */
export const isStandalone = (instance: Instance): boolean =>
  instance.metadata["elastic_node"] === undefined && oneOffOwnerOf(instance) === undefined;

/** Finds an instance by name, UUID or unambiguous short name (`web` for `web.example.com`). */
export function resolveInstance(state: State, text: string): Instance | undefined {
  const exact = instanceNamed(state, text) ?? state.instances.get(text.toLowerCase());
  if (exact !== undefined) return exact;
  const prefix = `${text.toLowerCase()}.`;
  const [first, ...others] = [...state.instances.values()].filter(({ name }) =>
    name.toLowerCase().startsWith(prefix),
  );
  return others.length === 0 ? first : undefined;
}

/** Returns the host that an instance is accounted to: its current, next or last one. Null if never placed. */
export function assignedHostOf({ host, next, former }: Instance): MemberId | null {
  return host ?? next ?? former;
}

/** Returns the instance's current or last host, which is the last to have written its disks. */
export function diskOwnerOf({ host, former }: Instance): MemberId | null {
  return host ?? former;
}

export function hasLocalDisks({ diskTemplate }: Pick<Instance, "diskTemplate">): boolean {
  const { hasDisks, isShared } = DISK_TEMPLATES[diskTemplate];
  return hasDisks && !isShared;
}

/** Whether an instance may write to disks that a move or a failover would still take for empty, and leave behind. */
export function hasUnrecordedDisks({ made, disks, started, installed }: Instance): boolean {
  return !made && disks.length > 0 && started >= installed;
}

/** Why moving a mirrored instance to `peer` would lose data, phrased to follow the host name; null if safe. */
export function missingReplicaReason(instance: Instance, peer: MemberId): string | null {
  const { diskTemplate, made, replica } = instance;
  if (!DISK_TEMPLATES[diskTemplate].isMirrored || !made || peer === diskOwnerOf(instance)) return null;
  if (replica?.host !== peer) return "has no replica of its disks";
  return replica.state === "behind" ? "has a replica that is behind" : null;
}

export function hasUnreplicatedData(instance: Instance): boolean {
  return hasLocalDisks(instance) && (instance.replica?.state ?? "behind") === "behind";
}

/** Whether an instance's disks exist on only one host. No other host can take it over, so it needs no lease. */
export function isPinned(instance: Pick<Instance, "diskTemplate">): boolean {
  return hasLocalDisks(instance) && !DISK_TEMPLATES[instance.diskTemplate].isMirrored;
}

/** Whether every host that had an instance's disks has left the cluster. */
export function hasLostDisks({ members }: Pick<RegistryState, "members">, instance: Instance): boolean {
  const { made, deleting, source, replica } = instance;
  const holders = [diskOwnerOf(instance), source, replica?.host ?? null].filter((peer) => peer !== null);
  if (holders.length === 0 || holders.some((peer) => members.has(peer))) return false;
  return hasLocalDisks(instance) && made && !deleting;
}

/** Total resources used by a host's instances. Sizes are in MiB. */
export interface HostLoad {
  readonly instances: readonly Instance[];
  /** Instances on other hosts whose disk replica is on this host. */
  readonly replicas: readonly Instance[];
  readonly memory: number;
  /** Local storage in use: `disk` in files, `volumes` in the volume group. */
  readonly disk: number;
  readonly volumes: number;
  readonly vcpus: number;
  readonly spindles: number;
}

export const NO_LOAD: HostLoad = {
  instances: [],
  replicas: [],
  memory: 0,
  disk: 0,
  volumes: 0,
  vcpus: 0,
  spindles: 0,
};

/** Returns each host's load, including incoming migrations. Offline instances use only disk space. */
export function hostLoads(state: State): ReadonlyMap<MemberId, HostLoad> {
  const all = instancesByName(state);
  const placed = Map.groupBy(all, assignedHostOf);
  for (const one of all)
    if (one.migration !== undefined)
      placed.set(one.migration.to, [...(placed.get(one.migration.to) ?? []), one]);
  const mirrored = Map.groupBy(all, ({ replica }) => replica?.host ?? null);
  const peers = [...new Set([...placed.keys(), ...mirrored.keys()])].filter((peer) => peer !== null);
  return new Map(peers.map((peer) => [peer, loadOf(placed.get(peer) ?? [], mirrored.get(peer) ?? [])]));
}

export function loadOf(instances: readonly Instance[], replicas: readonly Instance[]): HostLoad {
  const stored = [...new Set([...instances.filter(hasLocalDisks), ...replicas])];
  const inFiles = stored.filter(({ diskTemplate }) => !DISK_TEMPLATES[diskTemplate].inVolumes);
  const live = instances.filter(({ wanted: desired }) => desired !== "offline");
  const sum = (of: readonly Instance[], take: (one: Instance) => number): number =>
    of.reduce((total, one) => total + take(one), 0);
  return {
    instances,
    replicas,
    memory: sum(live, ({ memory }) => memory.max),
    disk: sum(inFiles, ({ disks }) => disks.reduce((total, { size }) => total + size, 0)),
    volumes: sum(stored, volumeGroupUsageOf),
    vcpus: sum(live, ({ vcpus }) => vcpus),
    spindles: sum(live, ({ spindles }) => spindles),
  };
}
