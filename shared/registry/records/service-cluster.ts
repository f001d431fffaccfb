import { Type, type Static } from "typebox";

import { Timestamp, Count, Id } from "./shared-field-schemas.ts";
import { Nullable } from "#shared/model/nullable.ts";

/** Interchangeable services on several hosts (Cinder clusters API). Hosts report their health separately. */
export const ServiceCluster = Type.Object({
  /** Assigned in creation order; never reused. */
  id: Count,
  /** Name and binary together are unique. */
  name: Id,
  binary: Id,
  /** Sorted uids of the members that run the service, including members that are down. */
  hosts: Type.Array(Count),
  /** Whether new placements on these services are blocked. */
  disabled: Type.Boolean(),
  disabledReason: Nullable(Type.String()),
  /** Stored and reported as given. */
  replicationStatus: Nullable(Type.String()),
  frozen: Type.Boolean(),
  activeBackendId: Nullable(Type.String()),
  createdAt: Timestamp,
  /** Time of the last change to a field other than `hosts`; null if never. */
  changedAt: Nullable(Timestamp),
});
export type ServiceCluster = Readonly<Static<typeof ServiceCluster>>;
