import { defineIndex } from "#shared/lib/indexed-map.ts";
import { changeOf, fieldsOf } from "#shared/registry/level-6/instance-metadata.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { GROUP_NODES_TOPIC } from "#shared/registry/tables.ts";
import { addressTargetOf } from "./addresses.ts";
import { enginesByUuid } from "./database-nodes.ts";
import { nodesOfCluster } from "./scaling-groups.ts";
import { diskOwnerOf, hasLocalDisks } from "./instances.ts";
import { shardingRoleOf, shardsOf } from "./sharding.ts";
import { targetsOf } from "./workload-references.ts";
import { databaseNamed } from "./databases.ts";
import { mountsNamedVolumes } from "./instance-volumes.ts";
import { volumesIn } from "./volumes.ts";

// After a recovery, an instance waits until its disks, its volumes, its databases, and the data of the workloads that it uses are back.

type State = Readonly<RegistryState>;

/** Whether a recovery has marked an instance, and the leader has not yet seen its data back. */
export const isMarked = (instance: Instance): boolean => fieldsOf(instance).awaitsData !== undefined;

const byMark = defineIndex((one: Instance) => [isMarked(one) ? "marked" : undefined]);

export const wasRecovered = ({ cluster }: State): boolean => (cluster?.incarnation ?? 1) > 1;

export function markedInstances(state: State): Instance[] {
  return wasRecovered(state) ? [...byMark(state.instances).get("marked")] : [];
}

/** Returns the command that ends an instance's wait for good. */
export function endOfWait(instance: Instance) {
  return {
    type: "instance.change",
    uuid: instance.uuid,
    ...changeOf(instance, { awaits_data: false }),
  } as const;
}

export function usesData(state: State, instance: Instance): boolean {
  const { addresses, databases } = targetsOf(state, instance);
  return addresses.length + databases.length > 0 || hasOwnData(instance) || mountsNamedVolumes(instance);
}

const hasOwnData = (instance: Instance): boolean => instance.made && hasLocalDisks(instance);

/** Whether an instance waits for its own disks. A restore or a rebuild keeps it stopped until its new disks are complete. */
export function awaitsDisks({ members }: State, instance: Instance): boolean {
  const { deleting, wanted: desired, source, replica, awaitsBackup } = instance;
  if (!isMarked(instance) || deleting || !hasLocalDisks(instance)) return false;
  if (awaitsBackup !== undefined || (fieldsOf(instance).awaitsData === "up" && desired !== "up")) return true;
  const holders = [diskOwnerOf(instance), source, replica?.host];
  return instance.made && !holders.some((peer) => members.get(peer ?? "")?.failedAt === null);
}

/** A recovery marks every replica as behind, so a named volume is back only with its owner, or after its restore. */
function awaitedVolumes(state: State, { mounts }: Instance): string[] {
  return volumesIn(state, mounts)
    .filter(
      ({ made, host, awaitsBackup }) => awaitsBackup ?? (made && state.members.get(host)?.failedAt !== null),
    )
    .map(({ name }) => `the volume ${name}`);
}

/** Describes the missing data that an instance reaches through its references, such as `the database shop`. */
export function awaitedReferences(state: State, instance: Instance): readonly string[] {
  return isMarked(instance) && !instance.deleting ? graphOf(state).missingFor(instance) : [];
}

const graphs = new WeakMap<object, { readonly key: string; readonly graph: DataGraph }>();

/** Thousands of instances ask about the same few workloads, so the results last until the registry changes. */
function graphOf(state: State): DataGraph {
  const {
    instances,
    members,
    masters,
    configVersions,
    replicaSets,
    volumes,
    [GROUP_NODES_TOPIC]: groupNodes,
  } = state.topicVersions;
  const key = [instances, members, masters, configVersions, replicaSets, volumes, groupNodes].join();
  const known = graphs.get(state);
  if (known?.key === key) return known.graph;
  const graph = new DataGraph(state);
  graphs.set(state, { key, graph });
  return graph;
}

/** The missing data that a workload or an instance has or uses itself, and the workloads that it uses. */
interface Needs {
  readonly missing: ReadonlySet<string>;
  readonly addresses: ReadonlySet<string>;
}

class DataGraph {
  readonly #state: State;
  readonly #workloads = new Map<string, Needs>();
  readonly #databases = new Map<string, readonly string[]>();

  constructor(state: State) {
    this.#state = state;
  }

  missingFor(instance: Instance): readonly string[] {
    const targets = targetsOf(this.#state, instance);
    const missing = new Set([
      ...awaitedVolumes(this.#state, instance),
      ...targets.databases.flatMap((name) => this.#ofDatabase(name)),
    ]);
    // Iterating a set also visits what is added meanwhile, and a cycle adds nothing.
    const reached = new Set(targets.addresses);
    for (const name of reached) {
      const needs = this.#ofWorkload(name);
      for (const one of needs.missing) missing.add(one);
      for (const one of needs.addresses) reached.add(one);
    }
    return [...missing];
  }

  #ofWorkload(name: string): Needs {
    const state = this.#state;
    const known = this.#workloads.get(name);
    if (known !== undefined) return known;
    const needs = { missing: new Set<string>(), addresses: new Set<string>() };
    for (const instance of instancesAt(state, name)) {
      if (!isMarked(instance) || instance.deleting) continue;
      if (awaitsDisks(state, instance)) needs.missing.add(`the disks of ${instance.name}`);
      for (const one of awaitedVolumes(state, instance)) needs.missing.add(one);
      const { databases, addresses } = targetsOf(state, instance);
      for (const one of databases.flatMap((database) => this.#ofDatabase(database))) needs.missing.add(one);
      for (const one of addresses) needs.addresses.add(one);
    }
    this.#workloads.set(name, needs);
    return needs;
  }

  /** A router or a shard is of no use without all shards. */
  #ofDatabase(name: string): readonly string[] {
    const state = this.#state;
    const known = this.#databases.get(name);
    if (known !== undefined) return known;
    const set = databaseNamed(state, name)?.record;
    const shards = set === undefined || shardingRoleOf(state, set) === "none" ? [] : shardsOf(state);
    const missing = (set === undefined ? [] : [set, ...shards])
      .filter((one) => !isBack(state, one))
      .map((one) => `the database ${one.name ?? one.uuid}`);
    this.#databases.set(name, missing);
    return missing;
  }
}

function instancesAt(state: State, name: string): readonly Instance[] {
  const target = addressTargetOf(state, name);
  if (target === null) return [];
  if ("instance" in target) return [target.instance];
  return nodesOfCluster(state, target.group.id).flatMap((node) => state.instances.get(node.instance) ?? []);
}

/** A recovery clears every primary, and no empty replica is elected. A set that follows a source never has one. */
function isBack(state: State, { uuid, source, nodes }: ReplicaSet): boolean {
  if (source !== undefined) {
    const hosted = enginesByUuid(state);
    return nodes.some((node) => hosted.has(node.uuid));
  }
  const primary = state.masters.get(uuid);
  return typeof primary?.node === "string" && primary.writer?.term === primary.term;
}
