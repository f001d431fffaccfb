import { byText } from "#shared/lib/canonical-json.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { EngineKind, ENGINES } from "#shared/model/engine-kinds.ts";
import { parseMemorySize } from "#shared/model/memory-size.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { appliedConfiguration, EMPTY_CONFIGURATION, indexOfVersion } from "./database-config.ts";
import { hasEmptyPassword } from "./database-login-encryption.ts";
import { isManaged } from "./managed-replica-sets.ts";
import { splitStorage, type StorageFields } from "#shared/model/storage-fields.ts";

// A database is what its hosts run: a replica set of the applied configuration version. The orchestrator's draft supplies
// only what no version has: a replica set or a node that is not applied yet.

type State = Readonly<RegistryState>;
type Options = RegisteredNode["cfg"];

/** One copy of a database. A replica that is `off` neither replicates nor serves. */
export interface Replica extends RegisteredNode {
  readonly off: boolean;
}

export interface Database {
  /** The replica set's UUID. */
  readonly id: string;
  /** The ID for clients of the Redis Enterprise API. */
  readonly uid: number | null;
  /** The UUID, if the replica set has no name. */
  readonly name: string;
  /** False for a replica set that exists only in the draft, so that nothing runs it yet. */
  readonly isApplied: boolean;
  /** Whether muster placed the replicas. Otherwise the replica set was assembled by hand. */
  readonly isManaged: boolean;
  /** Whether any host has a replica. None does after all its hosts were removed or replaced. */
  readonly isHosted: boolean;
  /** Undefined if no host runs the database, and it has no memory limit to infer it from. */
  readonly engine: EngineKind | undefined;
  /** Each replica's memory limit in bytes; null for the engine's default. The first replica stands for all. */
  readonly memory: number | null;
  /** The first replica's `disk`, `extensions` and `version`, as far as they are set. */
  readonly storage: StorageFields;
  /** The first replica's engine options other than `memory` and `storage`. Secrets are not masked. */
  readonly options: Options;
  readonly durability: "fast" | "safe";
  readonly replicas: readonly Replica[];
  /** The number of replicas that muster maintains, or that a replica set assembled by hand has. */
  readonly replicaCount: number;
  /** The UUID of the current primary, else of the previous one, else of the configured one. */
  readonly lastPrimary: string;
  readonly port: number | null;
  readonly isPortPrivate: boolean;
  /** Whether clients may need no password. All the database's ports are private meanwhile. */
  readonly lacksPassword: boolean;
  readonly readPort: number | null;
  readonly tls: "off" | "optional" | "required";
  /** `HOST:PORT` of the external Redis that the database follows until its cut-over. */
  readonly source: string | null;
  /** Null if the hosts' setting applies. */
  readonly backupIntervalH: number | null;
  /** The stored record, for the rules that failover and sharding share with the reducers. */
  readonly record: ReplicaSet;
}

const appliedIndex = (state: State) => indexOfVersion(appliedConfiguration(state) ?? EMPTY_CONFIGURATION);

/** Returns the applied databases, ordered by UUID. */
export function databases(state: State): Database[] {
  return [...appliedIndex(state).sets.values()].map((set) => toDatabase(state, set));
}

/** Returns the applied databases, then those that are not applied yet. */
export function allDatabases(state: State): Database[] {
  return [...databases(state), ...unappliedSets(state).map((set) => toDatabase(state, set))];
}

/** Finds a database by UUID or name. A replica set that is not applied yet is found only if no applied one matches. */
export function databaseOf(state: State, nameOrId: string): Database | undefined {
  const set =
    appliedIndex(state).sets.get(nameOrId) ?? setNamed(state, nameOrId) ?? state.replicaSets.get(nameOrId);
  return set && toDatabase(state, set);
}

/** Finds the database that a name means in a manifest or a workload's reference, where a UUID means none. */
export function databaseNamed(state: State, name: string): Database | undefined {
  const set = setNamed(state, name);
  return set && toDatabase(state, set);
}

/** Whether a name means a database that workloads can refer to, which takes a proxy port. */
export function isDatabaseName(state: State, name: string): boolean {
  return setNamed(state, name)?.port !== undefined;
}

/** Whether a newer database has the same name, so that only its UUID finds this one. */
export function isShadowed(state: State, { id, record: { name } }: Database): boolean {
  return name !== undefined && setNamed(state, name)?.uuid !== id;
}

/** Whether there is any database, applied or not. */
export function hasDatabases(state: State): boolean {
  return appliedIndex(state).sets.size + state.replicaSets.size > 0;
}

/** Finds the database that a node is a replica of, preferring an applied one. */
export function databaseOfReplica(state: State, node: string): Database | undefined {
  const set =
    appliedIndex(state).setOfNode.get(node) ??
    unappliedSets(state).find(({ nodes }) => nodes.some(({ uuid }) => uuid === node));
  return set && toDatabase(state, set);
}

/** Returns a node as it is applied, or its registration if it is not applied yet. */
export function nodeOf(state: State, uuid: string): RegisteredNode | undefined {
  const node = appliedIndex(state).nodes.get(uuid) ?? state.nodes.get(uuid);
  return node && withCurrentHostname(state, node);
}

/** Finds the database with the replica `HOSTNAME:NAME`, preferring a replica that a host has over a departed host's. */
export function databaseOfReplicaNamed(state: State, text: string): Database | undefined {
  const matches = allDatabases(state).flatMap((database) =>
    database.replicas.flatMap(({ uuid, hostname, name }) =>
      `${hostname}:${name}` === text ? { uuid, database } : [],
    ),
  );
  return (matches.find(({ uuid }) => hostsOf(state, uuid).length > 0) ?? matches[0])?.database;
}

/** Names a node's host for a message; the UUID if the node is unknown. */
export function hostnameOfNode(state: State, uuid: string): string {
  return nodeOf(state, uuid)?.hostname ?? uuid;
}

/** Infers a node's engine from its memory limit or its version, since only its host records the engine. */
export function engineOfOptions(options: Options): EngineKind | undefined {
  return EngineKind.enum.find(
    (engine) =>
      ENGINES[engine].memory.option in options || splitStorage(engine, options).storage.version !== undefined,
  );
}

const stagedByName = defineIndex(({ name }: ReplicaSet) => [name]);

function setNamed(state: State, name: string): ReplicaSet | undefined {
  const { sets, setByName } = appliedIndex(state);
  return (
    setByName.get(name) ?? [...stagedByName(state.replicaSets).get(name)].find(({ uuid }) => !sets.has(uuid))
  );
}

function unappliedSets(state: State): ReplicaSet[] {
  const { sets } = appliedIndex(state);
  const unapplied = state.replicaSets.values().filter(({ uuid }) => !sets.has(uuid));
  return unapplied.toArray().toSorted((a, b) => byText(a.uuid, b.uuid));
}

function toDatabase(state: State, set: ReplicaSet): Database {
  const { uuid: id, name = id } = set;
  const applied = appliedIndex(state);
  const isApplied = applied.sets.has(id);
  const replicas = set.nodes.flatMap(({ uuid, off }) => {
    const node = (isApplied ? applied.nodes : state.nodes).get(uuid);
    return node === undefined ? [] : [{ ...withCurrentHostname(state, node), off }];
  });
  const cfg = replicas[0]?.cfg ?? {};
  const [declared] = set.nodes.flatMap(({ uuid }) => declaredEngine(state, uuid) ?? []);
  const engine = declared ?? engineOfOptions(cfg);
  const { node, former } = state.masters.get(id) ?? {};
  return {
    id,
    // A version that 0.2.0 applied has no uids; the draft does.
    uid: set.uid ?? state.replicaSets.get(id)?.uid ?? null,
    name,
    isApplied,
    isManaged: isManaged(set),
    isHosted: declared !== undefined,
    engine,
    ...splitOptions(cfg, engine),
    durability: set.promise ?? "fast",
    replicas,
    replicaCount: set.copies ?? set.nodes.length,
    lastPrimary: set.nodes.find(({ uuid }) => uuid === (node ?? former))?.uuid ?? set.master,
    port: set.port ?? null,
    isPortPrivate: set.isPortPrivate === true,
    // A replica set that was assembled by hand may have logins that muster does not know.
    lacksPassword: replicas.some(({ user }) =>
      user === undefined ? isManaged(set) : hasEmptyPassword(user),
    ),
    readPort: set.readPort ?? null,
    tls: set.tls ?? "off",
    source: set.source ?? null,
    backupIntervalH: set.backupIntervalH ?? null,
    record: set,
  };
}

function splitOptions(
  cfg: Options,
  engine: EngineKind | undefined,
): Pick<Database, "memory" | "storage" | "options"> {
  if (engine === undefined) return { memory: null, storage: {}, options: cfg };
  const { [ENGINES[engine].memory.option]: limit, ...options } = cfg;
  return { memory: parseMemorySize(limit) || null, ...splitStorage(engine, options) };
}

const membersByNode = defineIndex(({ engines = [] }: Member) => engines.map(({ uuid }) => uuid));

/** Returns the hosts that declare a node, oldest first. There are several if its directory was copied. */
function hostsOf({ members }: State, node: string): Member[] {
  return [...membersByNode(members).get(node)].toSorted((a, b) => a.uid - b.uid);
}

function declaredEngine(state: State, node: string): EngineKind | undefined {
  return hostsOf(state, node)[0]?.engines?.find(({ uuid }) => uuid === node)?.engine;
}

/** Renaming or replacing a host publishes no version, so an applied node may have its host's former name. */
function withCurrentHostname(state: State, node: RegisteredNode): RegisteredNode {
  const names = hostsOf(state, node.uuid).map(({ name }) => name);
  const [hostname = node.hostname] = names;
  return hostname === node.hostname || names.includes(node.hostname) ? node : { ...node, hostname };
}
