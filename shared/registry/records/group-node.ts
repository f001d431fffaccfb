import { Type, type Static } from "typebox";

import { Timestamp, Count, Id } from "./shared-field-schemas.ts";
import { FreeForm } from "./profile-and-policy.ts";
import { Nullable } from "#shared/model/nullable.ts";

export const NodeWork = Type.Enum(["create", "delete", "update", "recover", "operate"]);
export type NodeWork = Static<typeof NodeWork>;

/** What a reconciled group owes a node. `spread` is a replacement that is given up if no other host fits. */
export const NodeDue = Type.Enum(["replace", "restart", "rebuild", "spread"]);
export type NodeDue = Static<typeof NodeDue>;

const IN_PROGRESS = ["creating", "deleting", "updating", "recovering", "operating"] as const;

/** Status of a group node (Senlin clusters API). The `IN_PROGRESS` values apply during an operation. */
export const GroupNodeStatus = Type.Enum([...IN_PROGRESS, "active", "warning", "error"]);
export type GroupNodeStatus = Static<typeof GroupNodeStatus>;

/** A node backed by an instance, either in a scaling group or standalone. */
export const GroupNode = Type.Object({
  id: Id,
  name: Type.String(),
  cluster: Nullable(Id),
  /** The node's index in its scaling group; -1 if standalone. */
  index: Type.Integer({ minimum: -1 }),
  role: Type.String(),
  profile: Id,
  /** UUID of the node's instance, which does not exist if placement failed or it was deleted. */
  instance: Id,
  /** Number of instances that have backed this group node so far. */
  lives: Count,
  /** Region that the scaling group's policies chose for the node; null means any. */
  region: Nullable(Id),
  /** Host group that the scaling group's policies chose for the node; null means any. */
  zone: Nullable(Id),
  /** Host port on which the node's instance listens; null until known. */
  port: Nullable(Count),
  /** The action about to stop this node, or its group's ID if the reconciler is. See `isLeaving`. */
  leaving: Nullable(Id),
  /** Log index at which the node last began to leave. */
  leavingAt: Type.Optional(Count),
  /** Set once a leaving node's requests have ended, or its time for them has. */
  isDrained: Type.Optional(Type.Literal(true)),
  /** Set if the node is in error because its last work failed, rather than because it failed later. */
  hasFailedWork: Type.Optional(Type.Literal(true)),
  due: Type.Optional(NodeDue),
  /** The job's action that waits to move the node's instance, and the destination. */
  move: Type.Optional(Type.Object({ action: Id, to: Id })),
  /** The other host that prepares the image of the node's next instance, while this one still runs. */
  preparesOn: Type.Optional(Id),
  /** Set if the node was created to stand in for one that moves. */
  isSpare: Type.Optional(Type.Literal(true)),
  /** While the instance is on this host, it is not moved to spread its group. */
  pinnedTo: Type.Optional(Id),
  status: GroupNodeStatus,
  reason: Type.String(),
  /** The operation in progress on the node's instance; null if idle. */
  work: Nullable(NodeWork),
  /** Name of the operation on the group node's instance, when `work` is `operate` or `recover`. */
  operation: Nullable(Type.String()),
  /** The action that requested the group node's current or last work. */
  action: Id,
  metadata: FreeForm,
  tainted: Type.Boolean(),
  by: Id,
  initAt: Timestamp,
  createdAt: Nullable(Timestamp),
  updatedAt: Nullable(Timestamp),
});
export type GroupNode = Readonly<Static<typeof GroupNode>>;
