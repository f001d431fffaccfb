import { Type, type Static } from "typebox";

import { Address, Timestamp, Count, Id } from "./shared-field-schemas.ts";
import { FreeForm } from "./profile-and-policy.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { DesiredState } from "./desired-state.ts";
import { GivenSizes } from "./workload-sizes.ts";

const IN_PROGRESS = [
  "creating",
  "updating",
  "resizing",
  "deleting",
  "checking",
  "recovering",
  "operating",
] as const;

/** Status of a scaling group (Senlin clusters API). The `IN_PROGRESS` values apply while an action runs. */
export const ScalingGroupStatus = Type.Enum([...IN_PROGRESS, "init", "active", "warning", "error"]);
export type ScalingGroupStatus = Static<typeof ScalingGroupStatus>;

/** A policy that is attached to a scaling group. */
export const Binding = Type.Object({
  id: Id,
  policy: Id,
  enabled: Type.Boolean(),
  /** When the policy last took part in resizing the cluster. */
  lastOp: Nullable(Timestamp),
  /** The load balancer's address, for a load balancing policy. */
  address: Type.Optional(Address),
  /** Set if hosts without `balancer_listen` run the load balancer too. */
  usesDefaultHosts: Type.Optional(Type.Literal(true)),
});
export type Binding = Readonly<Static<typeof Binding>>;

/** A resizable group of nodes created from one profile. */
export const ScalingGroup = Type.Object({
  id: Id,
  name: Type.String(),
  profile: Id,
  /** The profile before the last update. It is a copy, so that it keeps no profile or image from being removed. */
  previous: Type.Optional(Type.Object({ type: Type.String(), spec: FreeForm })),
  minSize: Count,
  /** Maximum number of nodes in the scaling group; -1 means unlimited. */
  maxSize: Type.Integer({ minimum: -1 }),
  desired: Count,
  /** Timeout for the scaling group's actions. */
  timeoutS: Count,
  metadata: FreeForm,
  config: FreeForm,
  /** Index that the scaling group's next new node gets; never reused. */
  nextIndex: Count,
  policies: Type.Array(Binding),
  /** Set if the group's port and site get IPv6 listeners only on hosts whose `balancer_ipv6` is `on`. */
  isIpv4Only: Type.Optional(Type.Literal(true)),
  status: ScalingGroupStatus,
  reason: Type.String(),
  /** The running action, which locks the scaling group; null if there is none. */
  action: Nullable(Id),
  /** Name of the current or last action, such as `CLUSTER_RESIZE`. */
  actionName: Type.String(),
  /** Why the scaling group's current or last action failed in whole or in part; null if it did not. */
  failure: Nullable(Type.String()),
  /** Number of nodes that the scaling group's current action is still working on. */
  working: Count,
  /** Number of nodes whose removal by the current action awaits a deletion hook (see `Departure`). */
  waiting: Count,
  /** Number of leaving nodes that may still have requests. */
  draining: Type.Optional(Count),
  /** Whether a node that stood in for a move has yet to be removed. */
  hasSpares: Type.Optional(Type.Boolean()),
  /** Set for a native scaling group. */
  desiredState: Type.Optional(DesiredState),
  givenSizes: GivenSizes,
  by: Id,
  initAt: Timestamp,
  /** When the scaling group first became active. */
  createdAt: Nullable(Timestamp),
  updatedAt: Nullable(Timestamp),
});
export type ScalingGroup = Readonly<Static<typeof ScalingGroup>>;
