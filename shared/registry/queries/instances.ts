import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/order.ts";
import { DISK_TEMPLATES } from "#shared/model/instances.ts";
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

/** Whether its disks are on one host only: no other can start it while that one does not answer, so nothing has to be known of its lease. */
export function isPinned({ diskTemplate }: Pick<Instance, "diskTemplate">): boolean {
  const { hasDisks, isShared } = DISK_TEMPLATES[diskTemplate];
  return hasDisks && !isShared;
}

/** What the instances of one host take together. Sizes in MiB. */
export interface HostLoad {
  readonly instances: readonly Instance[];
  readonly memory: number;
  /** Of the host's own disks. */
  readonly disk: number;
  readonly vcpus: number;
  readonly spindles: number;
}

export const NO_LOAD: HostLoad = { instances: [], memory: 0, disk: 0, vcpus: 0, spindles: 0 };

/** What each host has, by the instances that count for it, or are on their way there. Those that are offline take no more than their disks. */
export function hostLoads(state: State): ReadonlyMap<MemberId, HostLoad> {
  const all = instancesByName(state);
  const placed = Map.groupBy(all, placeOf);
  for (const one of all)
    if (one.migration !== undefined)
      placed.set(one.migration.to, [...(placed.get(one.migration.to) ?? []), one]);
  return new Map(
    [...placed].flatMap(([peer, instances]) => (peer === null ? [] : [[peer, loadOf(instances)] as const])),
  );
}

export function loadOf(instances: readonly Instance[]): HostLoad {
  const live = instances.filter(({ wanted }) => wanted !== "offline");
  const sum = (of: readonly Instance[], take: (one: Instance) => number): number =>
    of.reduce((total, one) => total + take(one), 0);
  return {
    instances,
    memory: sum(live, ({ memory }) => memory.max),
    disk: sum(instances.filter(isPinned), ({ disks }) => disks.reduce((total, { size }) => total + size, 0)),
    vcpus: sum(live, ({ vcpus }) => vcpus),
    spindles: sum(live, ({ spindles }) => spindles),
  };
}
