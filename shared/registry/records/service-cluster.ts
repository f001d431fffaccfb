import { Type, type Static } from "typebox";

import { Timestamp, Count, Id } from "./shared-field-schemas.ts";
import { Nullable } from "#shared/model/nullable.ts";

/** Interchangeable services on several hosts (Cinder clusters API). Hosts report their health separately. */
export const ServiceCluster = Type.Object({
  /** The service cluster's ID, assigned in creation order and never reused. */
  id: Count,
  /** The service cluster's name, which is unique together with its binary. */
  name: Id,
  binary: Id,
  /** Sorted uids of the members that run the service, including members that are down. */
  hosts: Type.Array(Count),
  /** Whether new placements on these services are blocked. */
  disabled: Type.Boolean(),
  disabledReason: Nullable(Type.String()),
  /** The service cluster's Cinder replication status, stored and reported as given. */
  replicationStatus: Nullable(Type.String()),
  frozen: Type.Boolean(),
  activeBackendId: Nullable(Type.String()),
  createdAt: Timestamp,
  /** When a service cluster field other than `hosts` last changed; null if never. */
  changedAt: Nullable(Timestamp),
});
export type ServiceCluster = Readonly<Static<typeof ServiceCluster>>;
