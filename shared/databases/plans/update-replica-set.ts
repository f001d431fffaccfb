import { Type, type Static } from "typebox";

import { whyReservedPort } from "#shared/instances/reserved-ports.ts";
import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { SET_NAME } from "#shared/registry/limits.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import {
  EncryptedLogin,
  type DecryptedNode,
  type RegisteredNode,
} from "#shared/registry/records/database-node.ts";
import { bufferWarning, memoryOf, memoryShortage, reservedMemoryOf } from "./replica-placement.ts";
import { portFor, SET_PORTS, usedPorts } from "./port-allocation.ts";
import {
  placedReplicasOf,
  readySteps,
  refused,
  whyNoSharding,
  whyNoTls,
  whyOptionsUnsafe,
  type Plan,
} from "./provision-replica-set.ts";
import { supportsWriteQuorum } from "#shared/databases/ha/write-quorum.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { usersOfDatabases } from "#shared/registry/queries/workload-references.ts";
import {
  extraLoginsAfter,
  extraLoginsOf,
  LoginChange,
  loginOf,
  LoginRoles,
  type ExtraLogins,
} from "#shared/databases/logins.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";
import { PLAN_MS_MAX } from "#shared/instances/job-steps.ts";
import { isManaged } from "#shared/registry/queries/managed-replica-sets.ts";
import { sourceStep } from "./follow-source.ts";
import { EngineOptions } from "./provisioning-tasks.ts";
import { ShardingFields } from "#shared/model/sharding.ts";
import { BackupInterval } from "#shared/model/instance-backups.ts";
import { isClaimed } from "#shared/registry/queries/database-claims.ts";
import type { Database } from "#shared/registry/queries/databases.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { withOptions } from "#shared/registry/reducers/database-patch.ts";
import { optionsOfStorage, storageFieldsIn, StorageFields } from "#shared/model/storage-fields.ts";
import { unstoredChoiceWarnings } from "#shared/registry/level-6/readers.ts";
import { checkStorageChange } from "./change-storage.ts";

// Plans changes to an existing database, applied to all of its replicas at once.

/** Host tasks that validate options, update the set in the registry, and wait for a replica to apply that. */
export const VALIDATE_TASK = "databases.judge";
export const CHANGE_TASK = "databases.change";
export const FOLLOW_TASK = "databases.follow";

/** A change to a replica set. Absent fields stay unchanged. */
export const SetChange = Type.Object({
  replicaset: Uuid,
  name: Type.Optional(Type.String({ pattern: SET_NAME })),
  promise: Type.Optional(Type.Enum(["fast", "safe"])),
  port: Type.Optional(Type.Integer({ minimum: 1, maximum: 65_535 })),
  /** The replica set's read-only proxy port. Null removes it. */
  read_port: Type.Optional(Type.Union([Type.Integer({ minimum: 1, maximum: 65_535 }), Type.Null()])),
  /** Memory limit per replica, in bytes. Null restores the engine's default. */
  memory: Type.Optional(Type.Union([Type.Integer({ minimum: 1 }), Type.Null()])),
  disk: StorageFields.properties.disk,
  extensions: StorageFields.properties.extensions,
  /** Records the collation that all replicas' hosts have. The plan passes it to the hosts as `collation`. */
  accept_collation: Type.Optional(Type.Literal(true)),
  collation: StorageFields.properties.collation,
  options: Type.Optional(EngineOptions),
  /** Rotates the database password. The task's host generates it, so it is never stored in a job. */
  new_password: Type.Optional(Type.Literal(true)),
  /** A login that the caller chose, encrypted for the replica set. */
  user: Type.Optional(EncryptedLogin),
  login: Type.Optional(LoginChange),
  logins: Type.Optional(LoginRoles),
  tls: Type.Optional(Type.Enum(["off", "optional", "required"])),
  direct_writes: Type.Optional(Type.Literal(false)),
  ...ShardingFields,
  backup_interval_h: Type.Optional(Type.Union([BackupInterval, Type.Null()])),
  /** Stops following the set's source. With `force`, writes that the replicas lack are lost. */
  cutover: Type.Optional(Type.Object({ force: Type.Boolean() })),
});
export type SetChange = Readonly<Static<typeof SetChange>>;

type Cfg = RegisteredNode["cfg"];

/** Returns the engine options that a change sets, including those that store its fields. Null resets one. */
export function optionsIn(change: SetChange & StorageFields, engine: EngineKind): Cfg {
  const { memory, options } = change;
  const limit = memory !== undefined && { [ENGINES[engine].memory.option]: memory };
  return { ...options, ...limit, ...optionsOfStorage(change) };
}

export function cfgAfter(cfg: Cfg, change: SetChange & StorageFields, engine: EngineKind): Cfg {
  return withOptions(cfg, optionsIn(change, engine));
}

/** Returns a replica's logins with a new password for the application. The user name defaults to the database's. */
export function loginsWithPassword(
  { user, replUser }: Pick<DecryptedNode, "user" | "replUser">,
  { name, password }: { readonly name: string; readonly password: string },
): Pick<DecryptedNode, "user" | "replUser"> {
  const [login = name] = user === undefined || user === "" ? [] : user.split(":", 1);
  const text = `${login}:${password}`;
  return { user: text, ...(replUser?.split(":", 1)[0] === login && { replUser: text }) };
}

/** Returns a node's extra logins after a change. `password` is the decrypted one of `change.login`. */
export function extraLoginsAfterChange(
  node: DecryptedNode,
  change: SetChange,
  context: Parameters<typeof extraLoginsAfter>[2],
): ExtraLogins {
  if (change.login !== undefined) return extraLoginsAfter(node, change.login, context);
  const { logins, previous, source } = extraLoginsOf(node);
  // A password that is replaced without a grace period ends any that is running.
  const revoked = (change.new_password ?? change.user) === undefined ? null : loginOf(node.user)?.name;
  return {
    logins,
    previous: previous.filter(({ name }) => name !== revoked),
    ...(source !== undefined && change.cutover === undefined && { source }),
  };
}

const CHANGE_MS_MAX = 120_000;

/** Plans a change to all replicas. Nothing changes if any replica would reject it. */
export function changeSteps(view: ClusterView, database: Database, requested: SetChange): Plan {
  const { registry } = view;
  const { name, record: set } = database;
  const replicas = placedReplicasOf(view, database).flatMap(({ place, ...replica }) =>
    place === undefined ? [] : [{ ...replica, place }],
  );
  const [first] = replicas;
  const what = `change the database ${name}`;
  if (first === undefined) return refused(what, "no host runs the database");
  const { engine } = first.place;
  const conflict = whyTaken(view, database, requested);
  if (conflict !== null) return refused(what, conflict);
  // A set that is named for the first time gets a proxy port, like other named databases.
  const isAdopted = requested.name !== undefined && set.port === undefined;
  const port = requested.port ?? (isAdopted ? portFor(view, SET_PORTS) : null);
  if (requested.promise === "safe" && !supportsWriteQuorum(engine, port === null ? set : { port }))
    return refused(
      what,
      `durability mode safe needs a database port with ${engine}; also specify \`--port\``,
    );
  const reachable = replicas.filter(({ place }) => liveReportOf(view, place.peer) !== null);
  const unreachable = replicas.filter((replica) => !reachable.includes(replica));
  const [at] = reachable;
  if (at === undefined) return refused(what, "none of the database's hosts is responding");
  const away = unreachable.map(({ hostname }) => hostname);
  const obstacle =
    whyUnsafe(set, requested, { engine, cfg: database.options }) ??
    whyUnsupported(registry, set, requested, engine) ??
    whyNoSharding(engine, requested) ??
    whyAllMustRespond(requested, engine, away);
  if (obstacle !== null) return refused(what, obstacle);
  const peers = replicas.map(({ place }) => place.peer);
  const storage = checkStorageChange(view, database, { engine, peers }, requested);
  if ("obstacle" in storage) return refused(what, storage.obstacle);
  const warnings = [...storage.log];
  const to = requested.memory === null ? reservedMemoryOf({ engine, memory: null }) : requested.memory;
  for (const { cfg, hostname, place } of reachable) {
    const from = memoryOf(cfg, engine);
    if (from === null || typeof to !== "number" || to <= from) continue;
    const shortage = memoryShortage(view, place.peer, engine, to - from);
    if (shortage !== null) return refused(what, `${hostname} has too little free memory: ${shortage}`);
    const warning = bufferWarning(view, place.peer, { name, engine, from, to });
    if (warning !== null) warnings.push(warning);
  }
  const change: SetChange = { ...requested, ...storage.recorded, ...(port === null ? {} : { port }) };
  const { replicaset, memory, options, cutover } = change;
  const validated = {
    ...(memory !== undefined && { memory }),
    ...storageFieldsIn(change),
    ...(options && { options }),
    ...(requested.promise === "safe" && !ENGINES[engine].hasQuorum && { promise: "safe" }),
    ...((change.tls ?? "off") !== "off" && { tls: change.tls }),
  };
  const needsRestart = ENGINE_LOGIC[engine].restartOptionsIn(optionsIn(change, engine)).length > 0;
  const restart = { what: "upgrade_database", replicaset, reconfigure: true };
  const placed = reachable.map(({ uuid, place }) => ({ uuid, peer: place.peer }));
  // A cut-over gives the replicas a primary, and `safe` mode may need new append-only files.
  const { ready = [] } = registry.masters.get(replicaset)?.readiness ?? {};
  const unsettled = placed.filter(
    ({ uuid }) => cutover !== undefined || (change.promise === "safe" && ready.includes(uuid)),
  );
  const tasks = (params: object) =>
    reachable.map(({ uuid, place }) => ({ peer: place.peer, params: { ...params, node: uuid } }));
  return {
    steps: [
      ...(Object.keys(validated).length > 0
        ? [hostsStep(VALIDATE_TASK, tasks({ replicaset, ...validated }))]
        : []),
      ...(cutover?.force === false ? [sourceStep(placed, "final")] : []),
      hostsStep(CHANGE_TASK, [{ peer: at.place.peer, params: { ...change, engine } }]),
      hostsStep(FOLLOW_TASK, tasks({})),
      ...readySteps(unsettled),
      ...(needsRestart ? [{ do: "plan", order: restart, timeout_ms: PLAN_MS_MAX } as const] : []),
      { do: "answer", result: { replicaset, name: requested.name ?? name } },
    ],
    log: [
      ...warnings,
      ...(change.promise === "fast" && set.promise === undefined
        ? unstoredChoiceWarnings(registry, name)
        : []),
      ...away.map(
        (host) => `${host} is not responding; its replica will apply the change when the host is back`,
      ),
    ],
  };
}

/** Returns why a database cannot get a requested name or port, or null. One that is staged for the database itself is free. */
function whyTaken(
  view: ClusterView,
  database: Database,
  { name, port, read_port: readPort = null }: SetChange,
): string | null {
  const { registry } = view;
  if (name !== undefined && isClaimed(registry, name, database.id))
    return `a database named ${name} already exists; choose another name`;
  const users =
    (name ?? database.name) === database.name ? undefined : usersOfDatabases(registry).get(database.name);
  if (users !== undefined) return `its name is in the variables of ${formatNameList(users)}`;
  const isInUse = (one: number): boolean =>
    isClaimed(registry, one) ? isClaimed(registry, one, database.id) : usedPorts(registry).has(one);
  if (port !== undefined && (port === database.readPort || isInUse(port)))
    return `port ${port} is in use; choose another port`;
  if (readPort !== null && ([port, database.port].includes(readPort) || isInUse(readPort)))
    return `port ${readPort} is in use; choose another read port`;
  return (
    whyReservedPort(view, port === database.port ? null : (port ?? null)) ??
    whyReservedPort(view, readPort === database.readPort ? null : readPort)
  );
}

/** Returns why a change's options would break `safe` mode, or null. Options that a safe set already has pass. */
function whyUnsafe(
  set: ReplicaSet,
  change: SetChange,
  { engine, cfg }: { readonly engine: EngineKind; readonly cfg: Cfg },
): string | null {
  if ((change.promise ?? set.promise) !== "safe") return null;
  const options = set.promise === "safe" ? (change.options ?? {}) : cfgAfter(cfg, change, engine);
  return whyOptionsUnsafe(engine, options, set.nodes.length);
}

function whyUnsupported(
  registry: ClusterView["registry"],
  set: ReplicaSet,
  { tls = "off", cutover }: SetChange,
  engine: EngineKind,
): string | null {
  if (cutover !== undefined && set.source === undefined) return "it follows no other Redis";
  if (tls === "off") return null;
  return isManaged(set)
    ? whyNoTls(registry, engine)
    : "muster sets up TLS only for databases that it created; see `tls_ca_file` for your own";
}

/** Returns why a change cannot be left to the replicas on unresponsive hosts for later, or null. */
function whyAllMustRespond(
  { options, cutover }: SetChange,
  engine: EngineKind,
  away: readonly string[],
): string | null {
  if (away.length === 0) return null;
  const cause = `no response from ${formatNameList(away)}`;
  if (cutover?.force === false) return `${cause}; repeat with --force to cut over without that replica`;
  const option = ENGINE_LOGIC[engine].restartOptionsIn(options).find((one) => one.needsAllReplicas);
  return option === undefined
    ? null
    : `${cause}, and all replicas must restart together for the option ${option.name}`;
}

function hostsStep(work: string, tasks: { peer: MemberId; params: Record<string, unknown> }[]): StepSpec {
  return { do: "hosts", work, timeout_ms: CHANGE_MS_MAX, tasks };
}
