import { Type, type Static } from "typebox";

import { REPLICA_SET_NODES_MAX, SET_NAME, SET_UID_MAX } from "#shared/registry/limits.ts";
import { enginesByUuid } from "#shared/registry/queries/database-nodes.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import {
  done,
  refuse,
  recordSet,
  recordDeleted,
  type EmptyResult,
  type Outcome,
  type Refused,
} from "./result-types.ts";
import { rule } from "./define-command.ts";
import { nextUid } from "./replica-set-uids.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { shardingFieldsIn, ShardingRole, ShardWeight } from "#shared/model/sharding.ts";
import { supportsSharding } from "#shared/registry/queries/sharding.ts";
import { BackupInterval } from "#shared/model/instance-backups.ts";
import { findNodeByName, setOfNode } from "#shared/registry/queries/staged-configuration.ts";

const Role = { master: Type.Optional(Type.Boolean()), off: Type.Optional(Type.Boolean()) };
const Nodes = Type.Array(Type.Object({ uuid: Uuid, ...Role }), { maxItems: 1024 });
/** A node's UUID or `HOSTNAME:INSTANCE_NAME`. Resolved at apply time, as the submitter's registry may lag. */
const NodeName = Type.String({ minLength: 1, maxLength: 512 });

/** Optional fields of `ReplicaSet`. An absent field keeps its current value. */
const DurabilityMode = Type.Optional(Type.Union([Type.Literal("fast"), Type.Literal("safe")]));
const Name = Type.Optional(Type.String({ pattern: SET_NAME }));
const ReplicaCount = Type.Optional(Type.Integer({ minimum: 1, maximum: REPLICA_SET_NODES_MAX }));
const Port = Type.Optional(Type.Integer({ minimum: 1, maximum: 65_535 }));
/** The replica set's read-only proxy port. Null removes it. */
const ReadPort = Type.Optional(Type.Union([Type.Integer({ minimum: 1, maximum: 65_535 }), Type.Null()]));
/** A uid from `replicaset.reserve_uid`. If absent, the set keeps its uid or gets the next one. */
const Uid = Type.Optional(Type.Integer({ minimum: 1 }));
const Tls = Type.Optional(Type.Enum(["off", "optional", "required"]));
/** The external Redis that a new replica set follows. Null ends that. */
const Source = Type.Optional(Type.Union([Type.String({ minLength: 1, maxLength: 512 }), Type.Null()]));
export const SetSettings = {
  promise: DurabilityMode,
  name: Name,
  copies: ReplicaCount,
  /** Lasts until the set has that many replicas. Null ends it before. */
  grows_to: Type.Optional(
    Type.Union([Type.Integer({ minimum: 2, maximum: REPLICA_SET_NODES_MAX }), Type.Null()]),
  ),
  port: Port,
  /** If absent, a private port stays private until its number changes. */
  private_port: Type.Optional(Type.Boolean()),
  read_port: ReadPort,
  uid: Uid,
  tls: Tls,
  source: Source,
  sharding: Type.Optional(ShardingRole),
  weight: Type.Optional(ShardWeight),
  /** Null returns to the hosts' setting. */
  backup_interval_h: Type.Optional(Type.Union([BackupInterval, Type.Null()])),
};
export type SetSettings = Static<Type.TObject<typeof SetSettings>>;
const SetFields = { uuid: Uuid, nodes: Nodes, ...SetSettings };
type SetFields = Static<Type.TObject<typeof SetFields>>;

const createSet = rule(SetFields, (state, command) => {
  const { uuid } = command;
  if (state.replicaSets.has(uuid)) return refuse("replicaset_exists", { replicaset: uuid });
  // The engine is unknown once the set's hosts are removed, and the set must not turn into a shard then.
  const isExcluded = !supportsSharding(command, enginesByUuid(state));
  return put(state, { ...(isExcluded && { sharding: "none" }), ...command });
});

/** Updates a replica set, replacing its whole node list. */
const updateSet = rule(SetFields, (state, command) => {
  const { uuid } = command;
  if (!state.replicaSets.has(uuid)) return refuse("replicaset_not_found", { replicaset: uuid });
  return put(state, command);
});

/** Reserves the uid for a replica set about to be created, so that the API can return it immediately. */
const reserveUid = rule(
  { uid: Type.Optional(Type.Integer({ minimum: 1, maximum: SET_UID_MAX })) },
  (state, command): Outcome<{ readonly uid: number }> => {
    const { uid = state.nextSetUid } = command;
    if (uid < state.nextSetUid) {
      const rule = `must be at least ${state.nextSetUid}: smaller ones were given already`;
      return refuse("bad_request", { field: "uid", rule });
    }
    state.nextSetUid = uid + 1;
    return done([], { uid });
  },
);

const deleteSet = rule({ uuid: Uuid }, (state, { uuid }) => {
  if (!state.replicaSets.delete(uuid)) return refuse("replicaset_not_found", { replicaset: uuid });
  return done([recordDeleted("replicaSets", uuid)]);
});

/** Stages a node as its replica set's primary, re-enabling it if it was `off`. */
const switchPrimary = rule({ uuid: Uuid, node: NodeName }, (state, command) => {
  const [uuid, node] = [command.uuid, uuidOf(state, command.node)];
  const existing = state.replicaSets.get(uuid);
  if (existing === undefined) return refuse("replicaset_not_found", { replicaset: uuid });
  if (!state.nodes.has(node)) return refuse("node_not_registered", { node });
  if (!existing.nodes.some((one) => one.uuid === node)) {
    return refuse("node_not_in_replicaset", { node, replicaset: uuid });
  }
  const nodes = existing.nodes.map((one) => (one.uuid === node ? { uuid: node, off: false } : one));
  state.replicaSets.set(uuid, { ...existing, master: node, nodes });
  return done([recordSet("replicaSets", uuid)]);
});

/** Adds a node to a replica set, or updates its role if already present. `master` makes it the new primary. */
const addNode = rule({ uuid: Uuid, node: NodeName, ...Role }, (state, command) => {
  const { uuid, master, off } = command;
  const node = uuidOf(state, command.node);
  const existing = state.replicaSets.get(uuid);
  if (existing === undefined) return refuse("replicaset_not_found", { replicaset: uuid });
  const isIn = existing.nodes.some((one) => one.uuid === node);
  const nodes = isIn ? existing.nodes : [...existing.nodes, { uuid: node, off: false }];
  const chosen = master === true ? node : existing.master;
  return put(state, {
    uuid,
    nodes: nodes.map((one) => ({
      uuid: one.uuid,
      master: one.uuid === chosen,
      off: one.uuid === node ? (off ?? one.off) : one.off,
    })),
  });
});

/**
 * Validates and stores a replica set. Errors follow the Orchestrator API reference's order: a missing node precedes
 * errors about the primary.
 */
function put(state: RegistryState, { uuid, nodes, ...given }: SetFields): Outcome<EmptyResult> {
  if (nodes.length === 0) return refuse("replicaset_empty", {});
  if (nodes.length > REPLICA_SET_NODES_MAX) {
    return refuse("limit_reached", { what: "nodes in a replica set", limit: REPLICA_SET_NODES_MAX });
  }
  for (const { uuid: node } of nodes)
    if (!state.nodes.has(node)) return refuse("node_not_registered", { node });
  for (const { uuid: node } of nodes) {
    const replicaset = setOfNode(state, node)?.uuid ?? uuid;
    if (replicaset !== uuid) return refuse("node_in_use", { node, replicaset });
  }
  if (new Set(nodes.map((node) => node.uuid)).size < nodes.length)
    return invalidSet("a node is listed twice");
  const primaries = nodes.filter(({ master = false }) => master);
  const [primary] = primaries;
  if (primary === undefined || primaries.length > 1)
    return invalidSet("exactly one node must be the primary");
  if (primary.off === true) return invalidSet("the primary cannot be switched off");
  const before = state.replicaSets.get(uuid);
  const replicas = nodes.map((node) => ({ uuid: node.uuid, off: node.off ?? false }));
  const changed = withSettings({ ...before, uuid, master: primary.uuid, nodes: replicas }, given);
  const refused = checkSettings(state, changed, given, [...state.replicaSets.values()]);
  if (refused !== null) return refused;
  const uid = before?.uid ?? given.uid ?? nextUid(state);
  state.replicaSets.set(uuid, { ...changed, ...(uid !== undefined && { uid }) });
  return done([recordSet("replicaSets", uuid)]);
}

/** Returns a replica set with the given settings, except for `uid`, which never changes. */
export function withSettings(before: ReplicaSet, given: SetSettings): ReplicaSet {
  const { uuid, uid, master, nodes } = before;
  const { promise: durability = before.promise, copies: replicas = before.copies } = given;
  const { name = before.name, port = before.port, read_port: readPort = before.readPort ?? null } = given;
  const { tls = before.tls ?? "off", source = before.source ?? null } = given;
  const { private_port: isPortPrivate = before.isPortPrivate === true && port === before.port } = given;
  const { grows_to: growsTo = before.growsTo ?? null } = given;
  const { backup_interval_h: backupIntervalH = before.backupIntervalH ?? null } = given;
  return {
    uuid,
    ...(uid === undefined ? {} : { uid }),
    master,
    nodes,
    ...(durability === undefined ? {} : { promise: durability }),
    ...(name === undefined ? {} : { name }),
    ...(replicas === undefined ? {} : { copies: replicas }),
    ...(growsTo !== null && growsTo > (replicas ?? Infinity) && { growsTo }),
    ...(port === undefined ? {} : { port }),
    ...(isPortPrivate && port !== undefined && { isPortPrivate }),
    ...(readPort === null ? {} : { readPort }),
    ...(tls === "off" ? {} : { tls }),
    ...(source === null ? {} : { source }),
    ...shardingFieldsIn({ ...before, ...given }),
    ...(backupIntervalH === null ? {} : { backupIntervalH }),
  };
}

/** Refuses given settings that another of `sets` uses, or that the changed set's engine lacks. */
export function checkSettings(
  state: RegistryState,
  changed: ReplicaSet,
  { name, port, read_port: readPort, uid, sharding = "none" }: SetSettings,
  sets: readonly ReplicaSet[],
): Refused | null {
  const others = sets.filter((one) => one.uuid !== changed.uuid);
  if (name !== undefined && others.some((one) => one.name === name))
    return refuse("bad_request", { field: "name", rule: "is already used by another replica set" });
  const taken = others.flatMap((one) => [one.port, one.readPort]);
  if (port !== undefined && taken.includes(port))
    return refuse("bad_request", { field: "port", rule: "is already used by another replica set" });
  if (typeof readPort === "number" && [...taken, changed.port].includes(readPort))
    return refuse("bad_request", { field: "read_port", rule: "is already used by a replica set" });
  if (uid !== undefined && (uid >= state.nextSetUid || others.some((one) => one.uid === uid)))
    return refuse("bad_request", { field: "uid", rule: "was not reserved for this replica set" });
  if (sharding !== "none" && !supportsSharding(changed, enginesByUuid(state)))
    return refuse("bad_request", { field: "sharding", rule: "needs Tarantool" });
  return null;
}

/** Resolves a node name to its UUID. An unknown name is returned unchanged, for the error message. */
function uuidOf(state: RegistryState, node: string): string {
  return state.nodes.has(node) ? node : (findNodeByName(state, node)?.uuid ?? node);
}

export function invalidSet(rule: string): Refused {
  return refuse("bad_request", { field: "replicaset", rule });
}

export const replicaSetRules = {
  "replicaset.create": createSet,
  "replicaset.update": updateSet,
  "replicaset.reserve_uid": reserveUid,
  "replicaset.delete": deleteSet,
  "replicaset.set_master": switchPrimary,
  "replicaset.add_node": addNode,
};
