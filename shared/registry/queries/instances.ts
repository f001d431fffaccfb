import { fieldsOf } from "#shared/registry/level-6/instance-metadata.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { mountsNamedVolumes } from "./instance-volumes.ts";
import { hasStandby, lastCopyHostOf, volumeSetOfInstance } from "./volumes.ts";

type State = Pick<RegistryState, "instances">;
type DataState = Pick<RegistryState, "instances" | "members" | "volumes" | "tasks">;

const byName = defineIndex(({ name }: Instance) => [name.toLowerCase()]);
const byDeletion = defineIndex(({ deleting }: Instance) => [deleting && "deleting"]);
const byRelease = defineIndex(({ host, released }: Instance) => [
  host === null && !released ? "releasing" : undefined,
]);

/** Returns the instances that their former hosts have yet to stop. */
export function releasingInstances({ instances }: State): Instance[] {
  return [...byRelease(instances).get("releasing")];
}

/** Returns the instances that their hosts have yet to delete. */
export function deletingInstances({ instances }: State): Instance[] {
  return [...byDeletion(instances).get("deleting")];
}

export function instancesByName({ instances }: State): Instance[] {
  return [...instances.values()].toSorted((a, b) => byText(a.name, b.name));
}

export function instanceNamed({ instances }: State, name: string): Instance | undefined {
  const [found] = byName(instances).get(name.toLowerCase());
  return found;
}

/** Whether an instance belongs to no scaling group, and is no one-off instance. */
export const isStandalone = (instance: Instance): boolean => fieldsOf(instance).owner === undefined;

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
  return replica.state === "behind" ? "has only an outdated replica of its disks" : null;
}

/** Whether an instance's own disks or volumes have writes that only its host has. */
export function hasUnreplicatedData(state: DataState, instance: Instance): boolean {
  if (!hasLocalDisks(instance)) return false;
  const set = volumeSetOfInstance(state, instance);
  return set === null ? (instance.replica?.state ?? "behind") === "behind" : !hasStandby(state, set);
}

/**
 * Whether an instance's data binds it to its host. Another host can take it over only together with its volumes, which
 * have their own protection against a second writer, so it needs no lease.
 */
export function isPinned(instance: Pick<Instance, "diskTemplate" | "mounts">): boolean {
  if (mountsNamedVolumes(instance)) return true;
  return hasLocalDisks(instance) && !DISK_TEMPLATES[instance.diskTemplate].isMirrored;
}

/** Whether every host that had an instance's disks has left the cluster, or their restore on another is unfinished. */
export function hasLostDisks(state: DataState, instance: Instance): boolean {
  const { made, deleting, source, replica } = instance;
  if (instance.awaitsBackup !== undefined) return !deleting;
  const holders = [diskOwnerOf(instance), source, replica?.host ?? null].filter((peer) => peer !== null);
  if (holders.length === 0 || holders.some((peer) => state.members.has(peer))) return false;
  const set = volumeSetOfInstance(state, instance);
  return (
    hasLocalDisks(instance) && made && !deleting && (set === null || lastCopyHostOf(state, set) === null)
  );
}
