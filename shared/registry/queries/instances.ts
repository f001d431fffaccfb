import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/order.ts";
import { DISK_TEMPLATES } from "#shared/model/instances.ts";
import { inVolumesOf } from "#shared/registry/queries/disks.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type State = Pick<RegistryState, "instances">;

export function instancesByName({ instances }: State): Instance[] {
  return [...instances.values()].toSorted((a, b) => byText(a.name, b.name));
}

/** The instance of that name; letter case makes no difference. */
export function instanceNamed({ instances }: State, name: string): Instance | undefined {
  const wanted = name.toLowerCase();
  for (const one of instances.values())
    if (one.name.length === wanted.length && one.name.toLowerCase() === wanted) return one;
  return undefined;
}

/** An instance by its name or uuid, or by the first labels of its name where no other begins like it: `web` is `web.example.com`. */
export function instanceCalled(state: State, text: string): Instance | undefined {
  const exact = instanceNamed(state, text) ?? state.instances.get(text.toLowerCase());
  if (exact !== undefined) return exact;
  const begin = `${text.toLowerCase()}.`;
  const [first, ...others] = [...state.instances.values()].filter(({ name }) =>
    name.toLowerCase().startsWith(begin),
  );
  return others.length === 0 ? first : undefined;
}

/** The host that it counts for: the one that may run it, or comes next, or was the last one. Null: it has never had one. */
export function placeOf({ host, next, former }: Instance): MemberId | null {
  return host ?? next ?? former;
}

/** The host that may run it, or has run it last: no other one has written its disks since. */
export function holderOf({ host, former }: Instance): MemberId | null {
  return host ?? former;
}

/** Whether they take room on its host. */
export function hasOwnDisks({ diskTemplate }: Pick<Instance, "diskTemplate">): boolean {
  const { hasDisks, isShared } = DISK_TEMPLATES[diskTemplate];
  return hasDisks && !isShared;
}

/** Why the replica of a mirrored instance does not let a host take it, in words that follow the host's name; null when it does, or nothing would be lost. */
export function whyWithoutDisks(instance: Instance, peer: MemberId): string | null {
  const { diskTemplate, made, replica } = instance;
  if (!DISK_TEMPLATES[diskTemplate].isMirrored || !made || peer === holderOf(instance)) return null;
  if (replica?.host !== peer) return "has no replica of its disks";
  return replica.state === "behind" ? "has a replica that is behind" : null;
}

/** Whether something of its disks would be lost with its host. */
export function isIrreplaceable(instance: Instance): boolean {
  return hasOwnDisks(instance) && (instance.replica?.state ?? "behind") === "behind";
}

/** Whether its disks are on one host only: no other can start it while that one does not answer, so nothing has to be known of its lease. */
export function isPinned(instance: Pick<Instance, "diskTemplate">): boolean {
  return hasOwnDisks(instance) && !DISK_TEMPLATES[instance.diskTemplate].isMirrored;
}

/** What the instances of one host take together. Sizes in MiB. */
export interface HostLoad {
  readonly instances: readonly Instance[];
  /** Those of other hosts of which it has a replica. */
  readonly replicas: readonly Instance[];
  readonly memory: number;
  /** Of the host's own disks: in files, and in its volume group. */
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

/** What each host has, by the instances that count for it, or are on their way there. Those that are offline take no more than their disks. */
export function hostLoads(state: State): ReadonlyMap<MemberId, HostLoad> {
  const all = instancesByName(state);
  const placed = Map.groupBy(all, placeOf);
  for (const one of all)
    if (one.migration !== undefined)
      placed.set(one.migration.to, [...(placed.get(one.migration.to) ?? []), one]);
  const mirrored = Map.groupBy(all, ({ replica }) => replica?.host ?? null);
  const peers = [...new Set([...placed.keys(), ...mirrored.keys()])].filter((peer) => peer !== null);
  return new Map(peers.map((peer) => [peer, loadOf(placed.get(peer) ?? [], mirrored.get(peer) ?? [])]));
}

export function loadOf(instances: readonly Instance[], replicas: readonly Instance[]): HostLoad {
  const stored = [...new Set([...instances.filter(hasOwnDisks), ...replicas])];
  const inFiles = stored.filter(({ diskTemplate }) => !DISK_TEMPLATES[diskTemplate].inVolumes);
  const live = instances.filter(({ wanted }) => wanted !== "offline");
  const sum = (of: readonly Instance[], take: (one: Instance) => number): number =>
    of.reduce((total, one) => total + take(one), 0);
  return {
    instances,
    replicas,
    memory: sum(live, ({ memory }) => memory.max),
    disk: sum(inFiles, ({ disks }) => disks.reduce((total, { size }) => total + size, 0)),
    volumes: sum(stored, inVolumesOf),
    vcpus: sum(live, ({ vcpus }) => vcpus),
    spindles: sum(live, ({ spindles }) => spindles),
  };
}
