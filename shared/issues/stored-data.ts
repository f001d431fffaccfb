import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { backupIntervalOf, backupIntervalOfVolume } from "#shared/registry/queries/backup-intervals.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { diskOwnerOf, instancesByName } from "#shared/registry/queries/instances.ts";
import { isManaged } from "#shared/registry/queries/managed-replica-sets.ts";
import { namedVolumes, type NamedVolume } from "#shared/registry/queries/volumes.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { IssueContext } from "./rule-types.ts";

// Everything in which users store data: what status and the listing of backups ask about.

interface Stored {
  readonly name: string;
  readonly uuid: string;
  /** The hosts that have or had the data. */
  readonly hosts: readonly MemberId[];
}

export interface StoredDatabase extends Stored {
  readonly set: ReplicaSet;
}

export interface StoredDisks extends Stored {
  readonly instance: Instance;
  readonly group: ScalingGroup | undefined;
  /** See `backupIntervalOf`. */
  readonly intervalH: number | undefined;
}

export interface StoredVolume extends Stored {
  readonly volume: NamedVolume;
  readonly intervalH: number;
}

/** Returns the hours between a database's backups, or null. The first of `hosts` that has reported gives the default. */
export function backupIntervalOfSet(
  { membership }: Pick<IssueContext, "membership">,
  set: ReplicaSet,
  hosts: readonly MemberId[],
): number | null {
  const [usual] = hosts.flatMap((peer) => membership.view(peer).report?.backupStore?.databaseIntervalH ?? []);
  return (set.backupIntervalH ?? usual) || null;
}

/** Lists the databases by name, except the replica sets that muster has never run. */
export function storedDatabases(registry: Readonly<RegistryState>): StoredDatabase[] {
  const locations = nodeLocationsOf(registry);
  const all = (appliedConfiguration(registry)?.replicaSets ?? []).flatMap((set) => {
    const { uuid, name = uuid, nodes } = set;
    const hosts = nodes.flatMap((node) => (node.off ? [] : (locations.get(node.uuid)?.peer ?? [])));
    const hasRun = hosts.length > 0 || isManaged(set) || registry.masters.get(uuid)?.begun === true;
    return hasRun ? [{ name, uuid, hosts, set }] : [];
  });
  return all.toSorted((a, b) => byText(a.name, b.name));
}

/** Lists the instances with volumes or disks, by name. */
export function storedDisks(registry: Readonly<RegistryState>): StoredDisks[] {
  return instancesByName(registry).flatMap((instance) => {
    const { name, uuid, kind, disks, deleting, replica } = instance;
    if (disks.length === 0 || kind === "fake" || deleting || runOwnerOf(instance) !== undefined) return [];
    const hosts = [diskOwnerOf(instance), replica?.host ?? null].filter((peer) => peer !== null);
    const group = registry.scalingGroups.get(groupNodeOf(registry, uuid)?.cluster ?? "");
    return [{ name, uuid, hosts, instance, group, intervalH: backupIntervalOf(instance) }];
  });
}

/** Lists the named volumes. The owner is the first of the hosts. */
export function storedVolumes(registry: Readonly<RegistryState>): StoredVolume[] {
  return namedVolumes(registry).map((volume) => {
    const { name, id: uuid, host, replica } = volume;
    const hosts = replica === undefined ? [host] : [host, replica.host];
    return { name, uuid, hosts, volume, intervalH: backupIntervalOfVolume(volume) };
  });
}
