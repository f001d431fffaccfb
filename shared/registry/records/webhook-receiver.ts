import { Type, type Static } from "typebox";

import { Timestamp, Count, Id } from "./shared-field-schemas.ts";
import { FreeForm } from "./profile-and-policy.ts";
import { Nullable } from "#shared/model/nullable.ts";

export const ReceiverKind = Type.Enum(["webhook", "message"]);

/**
 * A trigger for scaling group actions. A `webhook` lets any caller with its ID start one action on one cluster
 * without logging in. A `message` receiver queues administrators' messages until their cluster is idle.
 */
export const Receiver = Type.Object({
  /** The webhook or message receiver's key in the registry and in change events. */
  key: Id,
  /** The receiver's ID. It is random, because it is a webhook's secret. */
  id: Id,
  name: Type.String(),
  kind: ReceiverKind,
  /** The scaling group that the receiver acts on. For message receivers, it and `action` are defaults. */
  cluster: Nullable(Id),
  /** The scaling group action that the receiver triggers, such as `CLUSTER_SCALE_OUT`. */
  action: Nullable(Id),
  params: FreeForm,
  /**
   * The user that the receiver acts as, and their uid (null if no login was needed). They must still be an
   * administrator when it fires.
   */
  by: Id,
  uid: Nullable(Count),
  createdAt: Timestamp,
  updatedAt: Nullable(Timestamp),
});
export type Receiver = Readonly<Static<typeof Receiver>>;
