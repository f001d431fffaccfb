import { byText } from "#shared/lib/canonical-json.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { namedMountsIn, type VolumeUses } from "#shared/model/volume-mounts.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Task } from "#shared/registry/records/task.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { reservedMibOf } from "./instance-volumes.ts";

type State = Pick<Readonly<RegistryState>, "volumes" | "instances" | "tasks">;
type Volumes = Pick<State, "volumes">;

const namesIn = (uses?: VolumeUses): string[] =>
  namedMountsIn(uses).map(({ volume }) => volume.toLowerCase());

const byName = defineIndex(({ name }: Volume) => [name?.toLowerCase()]);
const byInstance = defineIndex(({ of }: Volume) => [of?.instance]);
const byHost = defineIndex(({ host, replica }: Volume) => [host, replica?.host]);
const instancesByVolume = defineIndex(({ mounts }: Instance) => namesIn(mounts));
const tasksByVolume = defineIndex(({ template }: Task) => namesIn(template.volumes));

const byId = (a: Volume, b: Volume): number => byText(a.id, b.id);

export type NamedVolume = Volume & { readonly name: string };

export function volumeNamed({ volumes }: Volumes, name: string): NamedVolume | undefined {
  const [found] = byName(volumes).get(name.toLowerCase());
  return found as NamedVolume | undefined;
}

export function namedVolumes({ volumes }: Volumes): NamedVolume[] {
  return [...volumes.values()]
    .filter((one): one is NamedVolume => one.name !== undefined)
    .toSorted((a, b) => byText(a.name, b.name));
}

/** Returns the records of an instance's own volumes. It has none until its disks exist, or if it has other disks too. */
export function ownVolumesOf({ volumes }: Volumes, uuid: string): Volume[] {
  return [...byInstance(volumes).get(uuid)].toSorted(byId);
}

/** Returns the named volumes among these that exist. */
export function volumesIn(state: Volumes, uses?: VolumeUses): Volume[] {
  return [...new Set(namesIn(uses))].flatMap((name) => volumeNamed(state, name) ?? []);
}

export function volumesOf(state: Volumes, { uuid, mounts }: Pick<Instance, "uuid" | "mounts">): Volume[] {
  return [...volumesIn(state, mounts), ...ownVolumesOf(state, uuid)];
}

/** Returns the volumes that a host owns, and those whose replica it keeps. */
export function volumesOn({ volumes }: Volumes, peer: MemberId) {
  const all = [...byHost(volumes).get(peer)].toSorted(byId);
  return {
    owned: all.filter(({ host }) => host === peer),
    replicas: all.filter(({ host }) => host !== peer),
  };
}

export function usersOf({ instances }: Pick<State, "instances">, { name, of }: Volume): Instance[] {
  if (name === undefined) return [instances.get(of?.instance ?? "") ?? []].flat();
  return [...instancesByVolume(instances).get(name.toLowerCase())].toSorted((a, b) => byText(a.name, b.name));
}

export function tasksUsing({ tasks }: Pick<State, "tasks">, { name = "" }: Volume): Task[] {
  return [...tasksByVolume(tasks).get(name.toLowerCase())].toSorted((a, b) => byText(a.name, b.name));
}

/** How users name a volume: by its name, or as `INSTANCE:PATH`. */
export function labelOf({ instances }: Pick<State, "instances">, { id, name, of }: Volume): string {
  const instance = instances.get(of?.instance ?? "");
  const mount = instance?.disks.find(({ uuid }) => uuid === of?.disk)?.mount;
  return name ?? (instance === undefined ? id : `${instance.name}:${mount}`);
}

/** Volumes that are linked by common users, and those users. All have one host, and change it together. */
export interface VolumeSet {
  /** Ordered by ID, and never empty. */
  readonly volumes: readonly Volume[];
  readonly users: readonly Instance[];
  readonly host: MemberId;
}

export function volumeSetOf(state: State, seed: Volume): VolumeSet {
  const [volumes, users] = [new Map([[seed.id, seed]]), new Map<string, Instance>()];
  // Iterating a map also visits what is added meanwhile.
  for (const volume of volumes.values()) {
    const added = usersOf(state, volume).filter(({ uuid }) => !users.has(uuid));
    for (const user of added) users.set(user.uuid, user);
    const linked = [
      ...added.flatMap((user) => volumesOf(state, user)),
      ...tasksUsing(state, volume).flatMap(({ template }) => volumesIn(state, template.volumes)),
    ];
    for (const one of linked) if (one.host === seed.host && !volumes.has(one.id)) volumes.set(one.id, one);
  }
  return {
    volumes: [...volumes.values()].toSorted(byId),
    users: [...users.values()].toSorted((a, b) => byText(a.name, b.name)),
    host: seed.host,
  };
}

/** Returns the sets that these volumes are in, each once. */
export function volumeSetsOf(state: State, volumes: Iterable<Volume>): VolumeSet[] {
  const [sets, seen] = [[] as VolumeSet[], new Set<string>()];
  for (const volume of volumes) {
    if (seen.has(volume.id)) continue;
    const set = volumeSetOf(state, volume);
    for (const { id } of set.volumes) seen.add(id);
    sets.push(set);
  }
  return sets;
}

export function volumeSetOfInstance(state: State, instance: Instance): VolumeSet | null {
  const [first] = volumesOf(state, instance);
  return first === undefined ? null : volumeSetOf(state, first);
}

export const isInSyncOn = ({ replica }: Volume, peer: MemberId): boolean =>
  replica?.host === peer && replica.state !== "behind";

/** Whether a host lacks some of a volume's data. An own volume's file is older than its record, and may have been in use. */
export const isLackingOn = (volume: Volume, peer: MemberId): boolean =>
  (volume.made || volume.of !== undefined) && !isInSyncOn(volume, peer);

/** Returns the first volume that would lose writes if the set went to another host now. */
export function lackingOn({ volumes }: VolumeSet, peer: MemberId): Volume | undefined {
  return volumes.find((one) => isLackingOn(one, peer));
}

/** Returns the host that has all of a set's data besides its owner, or null. */
export function standbyOf(set: VolumeSet): MemberId | null {
  const peer = set.volumes.find(({ replica }) => replica !== undefined)?.replica?.host;
  return peer === undefined || lackingOn(set, peer) !== undefined ? null : peer;
}

/** Whether a host has a complete replica of a volume, even an outdated one. */
export const hasCopyOn = ({ replica }: Volume, peer: MemberId): boolean =>
  replica?.host === peer && replica.madeAt === undefined;

/** Whether a volume would need a restore if its set went to another host now. */
export const isLostOn = (volume: Volume, peer: MemberId): boolean =>
  isLackingOn(volume, peer) && !hasCopyOn(volume, peer);

/** Returns the member that has a complete replica of any of a set's volumes, or null. */
export function survivorOf({ members }: Pick<RegistryState, "members">, set: VolumeSet): MemberId | null {
  const holders = set.volumes.flatMap(({ replica }) =>
    replica && replica.madeAt === undefined ? replica.host : [],
  );
  return holders.find((peer) => members.has(peer)) ?? null;
}

/** Whether every host that had a volume's files has left the cluster, or their restore on another is unfinished. */
export function isVolumeLost(state: State & Pick<RegistryState, "members">, volume: Volume): boolean {
  if (volume.awaitsBackup) return true;
  if (state.members.has(volume.host)) return false;
  return isLostOn(volume, survivorOf(state, volumeSetOf(state, volume)) ?? "");
}

/** Returns the member that has a complete replica of all of a set's volumes, even an outdated one, or null. */
export function lastCopyHostOf({ members }: Pick<RegistryState, "members">, set: VolumeSet): MemberId | null {
  const made = set.volumes.filter((one) => one.made);
  const peer = made[0]?.replica?.host ?? "";
  const isComplete = made.every((one) => hasCopyOn(one, peer));
  return isComplete && members.has(peer) ? peer : null;
}

/** Whether another member has all of a set's writes. */
export const hasStandby = ({ members }: Pick<RegistryState, "members">, set: VolumeSet): boolean =>
  members.has(standbyOf(set) ?? "");

/** Returns a host's named volumes that no other member could take over with all their writes. */
export function unreplicatedVolumesOn(
  state: State & Pick<RegistryState, "members">,
  peer: MemberId,
): NamedVolume[] {
  return volumeSetsOf(state, volumesOn(state, peer).owned)
    .flatMap((set) => (hasStandby(state, set) ? [] : set.volumes))
    .filter((one): one is NamedVolume => one.made && one.name !== undefined);
}

export const memoryOfUsers = (users: Iterable<Instance>): number =>
  [...users].reduce((sum, { wanted: desired, memory }) => sum + (desired === "offline" ? 0 : memory.max), 0);

/** What a host's volumes add to the load of its instances. Sizes are in MiB. */
export interface VolumeLoad {
  readonly disk: number;
  /** The memory that the host needs if another one is lost, by that host. */
  readonly standby: ReadonlyMap<MemberId, number>;
}

export function volumeLoadOf(state: State, peer: MemberId): VolumeLoad {
  const { owned, replicas } = volumesOn(state, peer);
  const stored = [...owned.filter(({ of }) => of === undefined), ...replicas];
  const standby = [...Map.groupBy(replicas, ({ host }) => host)].map(
    ([owner, all]) => [owner, memoryOfUsers(new Set(all.flatMap((one) => usersOf(state, one))))] as const,
  );
  return { disk: stored.reduce((sum, one) => sum + reservedMibOf(one), 0), standby: new Map(standby) };
}

/** Returns why an instance with these volumes cannot be on a host, as a phrase to follow its name, or null if it can. */
export function whyAwayFromVolumes(
  state: Volumes,
  uses: VolumeUses | undefined,
  peer: MemberId | null,
): string | null {
  const away = namedMountsIn(uses).find(({ volume }) => volumeNamed(state, volume)?.host !== peer);
  return away === undefined ? null : `does not have the volume ${away.volume}`;
}

/** Returns the images of the instances that would start on a host if it took over the volumes that it replicates. */
export function standbyImagesOf(state: Volumes & Pick<State, "instances">, peer: MemberId): string[] {
  const users = volumesOn(state, peer).replicas.flatMap((volume) => usersOf(state, volume));
  return [...new Set(users.map(({ system: image }) => image))];
}
