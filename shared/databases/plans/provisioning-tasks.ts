import { Type, type Static } from "typebox";

import { EngineKind } from "#shared/model/engine-kinds.ts";
import { REPLICA_SET_NODES_MAX, SET_NAME } from "#shared/registry/limits.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { Count, Peer, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import type { HostsStep } from "#shared/registry/records/job.ts";
import { EncryptedLogin } from "#shared/registry/records/database-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { ShardingFields } from "#shared/model/sharding.ts";
import { StorageFields } from "#shared/model/storage-fields.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { nodeOf } from "#shared/registry/queries/databases.ts";

/** Host tasks that start a cluster-managed database, remove one, and set a replica set's exact members. */
export const HOST_TASK = "databases.host";
export const DROP_TASK = "databases.drop";
export const JOIN_TASK = "databases.join";
/** The host task that waits until its replica is ready. */
export const READY_TASK = "databases.await_ready";

const Port = Type.Integer({ minimum: 1, maximum: 65_535 });

/** Parameters of the task that starts a database on a host. */
export const HostedDatabase = Type.Object({
  uuid: Uuid,
  name: Type.String({ pattern: SET_NAME }),
  engine: EngineKind,
  port: Port,
});
export type HostedDatabase = Readonly<Static<typeof HostedDatabase>>;

/** The replica set's proxy port, or null if it has none. See `ReplicaSet`. */
const SetPort = Type.Union([Port, Type.Null()]);

/** Engine options by name. In a change, a null value restores the engine's default. */
export const EngineOptions = Type.Record(Type.String({ minLength: 1, maxLength: 256 }), Type.Unknown());

/** Parameters for forming a replica set from running databases. The executing agent generates new logins. */
export const JoinTaskParams = Type.Object({
  replicaset: Uuid,
  name: Type.String({ pattern: SET_NAME }),
  engine: EngineKind,
  promise: Type.Enum(["fast", "safe"]),
  /** Memory limit per replica, in bytes. Null means the engine's default. */
  memory: Type.Union([Type.Integer({ minimum: 1 }), Type.Null()]),
  ...StorageFields.properties,
  port: SetPort,
  /** See `isPortPrivate` of `ReplicaSet`. */
  private_port: Type.Optional(Type.Literal(true)),
  /** Set if a new set's `fast` was asked for. */
  fast_by_choice: Type.Optional(Type.Literal(true)),
  /** See `growsTo` of `ReplicaSet`. Null ends the growth. */
  grows_to: Type.Optional(Type.Union([Count, Type.Null()])),
  /** A uid reserved for the replica set. Defaults to the next free one. */
  uid: Type.Optional(Count),
  /** Engine options other than the memory limit. */
  cfg: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
  /** Engine options from a backup. Each is added to the database's options if the engine accepts it. */
  saved_cfg: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
  /** The operator's engine options. Unlike `cfg`, they are validated, and one that an engine rejects fails the task. */
  options: Type.Optional(EngineOptions),
  tls: Type.Optional(Type.Enum(["optional", "required"])),
  ...ShardingFields,
  /** An external Redis to follow, and the login there, encrypted for the replica set. */
  source: Type.Optional(Type.Object({ address: Type.String(), login: Type.Optional(EncryptedLogin) })),
  /** The application login, encrypted for the first node. If absent, one named after the set is generated. */
  user: Type.Optional(EncryptedLogin),
  /** The set's members. For registered nodes only the uuid is used. An empty list deletes the set. */
  nodes: Type.Array(Type.Object({ uuid: Uuid, peer: Peer, port: Port }), { maxItems: REPLICA_SET_NODES_MAX }),
});
export type JoinTaskParams = Readonly<Static<typeof JoinTaskParams>>;

export function unfinishedTasks(
  registry: Readonly<RegistryState>,
  taskNames: readonly string[],
): HostsStep["tasks"] {
  const steps = liveJobs(registry).flatMap(({ ops }) => ops.flatMap((op) => op.steps));
  return steps.flatMap((step) => (step.do === "hosts" && taskNames.includes(step.work) ? step.tasks : []));
}

/** Returns the databases that jobs are about to give a replica on a host. */
export function pendingReplicasOn(registry: Readonly<RegistryState>, peer: MemberId): JoinTaskParams[] {
  return unfinishedTasks(registry, [JOIN_TASK])
    .map(({ params }) => params as JoinTaskParams)
    .filter(({ nodes }) =>
      nodes.some((node) => node.peer === peer && nodeOf(registry, node.uuid) === undefined),
    );
}
