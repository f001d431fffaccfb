import { Type, type Static } from "typebox";

import { Timestamp, Id } from "./shared-field-schemas.ts";
import { HostParameterOverrides, InstancePolicyOverrides } from "./instance-policy.ts";

/** Whether new instances may be placed in a group: freely, as a last resort, or never (Ganeti remote API). */
export const AllocPolicy = Type.Enum(["preferred", "last_resort", "unallocable"]);

/** A group of hosts, for example by location, hardware generation or customer. A member is in at most one. */
export const HostGroup = Type.Object({
  uuid: Id,
  /** The host group's name, unique among groups. */
  name: Id,
  allocPolicy: AllocPolicy,
  /** The host group's tags, sorted and unique. */
  tags: Type.Array(Type.String()),
  /** Overrides of the cluster's instance policy and host parameters. */
  instancePolicy: Type.Optional(InstancePolicyOverrides),
  hostParameters: Type.Optional(HostParameterOverrides),
  createdAt: Timestamp,
  changedAt: Timestamp,
});
export type HostGroup = Readonly<Static<typeof HostGroup>>;
