import { Type, type Static } from "typebox";

import { INSTANCE_DISKS_MAX, INSTANCE_MIB_MAX } from "#shared/registry/limits.ts";
import { At, Count, Id } from "#shared/registry/records/fields.ts";
import { INSTANCE_FIELDS, KnownKind } from "#shared/registry/records/instance.ts";
import { Free } from "#shared/registry/records/profile.ts";

const OrNull = <S extends Type.TSchema>(schema: S) => Type.Union([schema, Type.Null()]);

/** What the instances of nodes are made like: see Instance. */
export const NodeTemplate = Type.Object({
  kind: KnownKind,
  system: INSTANCE_FIELDS.system,
  memory: INSTANCE_FIELDS.memory,
  vcpus: INSTANCE_FIELDS.vcpus,
  params: INSTANCE_FIELDS.params,
  /** Sizes. MiB. */
  disks: Type.Array(Type.Integer({ minimum: 1, maximum: INSTANCE_MIB_MAX }), {
    maxItems: INSTANCE_DISKS_MAX,
  }),
  disk_template: Type.Enum(["diskless", "file", "sharedfile"]),
});
export type NodeTemplate = Readonly<Static<typeof NodeTemplate>>;

/** What is done to the instance that a node is. */
export const NodeWork = Type.Enum(["create", "delete", "update", "recover", "operate"]);
export type NodeWork = Static<typeof NodeWork>;

const AT_WORK = ["creating", "deleting", "updating", "recovering", "operating"] as const;

/** How a node is (Senlin clusters API); the former ones while something is done to it. */
export const ElasticNodeStatus = Type.Enum([...AT_WORK, "active", "warning", "error"]);
export type ElasticNodeStatus = Static<typeof ElasticNodeStatus>;

/** An instance as a member of an elastic cluster, or by itself. */
export const ElasticNode = Type.Object({
  id: Id,
  name: Type.String(),
  cluster: OrNull(Id),
  /** Its number in the cluster; -1 without one. */
  index: Type.Integer({ minimum: -1 }),
  role: Type.String(),
  profile: Id,
  /** Its uuid; there is none (any more) of a node for which no host was found, or whose instance was deleted. */
  instance: Id,
  /** Instances that it has had. */
  lives: Count,
  /** Where its cluster's policies want it; null: anywhere. */
  region: OrNull(Id),
  /** The same: the name of a node group. */
  zone: OrNull(Id),
  /** Where its instance answers on its host; null: nobody knows yet. */
  port: OrNull(Count),
  /** The action that is about to take it away: while that has the cluster, the node gets no new requests. */
  leaving: OrNull(Id),
  status: ElasticNodeStatus,
  reason: Type.String(),
  /** What is being done to its instance; null: nothing. */
  work: OrNull(NodeWork),
  /** Which operation, for `operate` and `recover`. */
  operation: OrNull(Type.String()),
  /** The action that wants it, or wanted something last. */
  action: Id,
  metadata: Free,
  tainted: Type.Boolean(),
  by: Id,
  initAt: At,
  createdAt: OrNull(At),
  updatedAt: OrNull(At),
});
export type ElasticNode = Readonly<Static<typeof ElasticNode>>;
