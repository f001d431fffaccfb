import { Type, type Static } from "typebox";

import { Timestamp, Id } from "./shared-field-schemas.ts";

/** How instance NICs attach to a network on the host (Ganeti remote API). */
export const LinkMode = Type.Enum(["bridged", "routed", "openvswitch"]);

/** How the hosts of one node group are connected to a network. */
const NetworkLink = Type.Object({
  /** The group's uuid. */
  group: Id,
  mode: LinkMode,
  /** The bridge, routing table or switch on each host. */
  link: Id,
  /** Empty if there is no VLAN. */
  vlan: Type.String(),
});

const NullableId = Type.Union([Id, Type.Null()]);

/** An address pool for instances. Used addresses are recorded on the instances. */
export const Network = Type.Object({
  uuid: Id,
  /** Unique among networks. */
  name: Id,
  /** IPv4, such as `192.0.2.0/24`. */
  subnet: Id,
  gateway: NullableId,
  subnet6: NullableId,
  gateway6: NullableId,
  /** The first three bytes of MAC addresses in this network, such as `aa:00:01`. */
  macPrefix: NullableId,
  /** Addresses reserved in addition to the network, broadcast and gateway addresses; sorted and unique. */
  reserved: Type.Array(Id),
  /** Sorted by group UUID. */
  links: Type.Array(NetworkLink),
  /** Sorted, unique tags. */
  tags: Type.Array(Type.String()),
  createdAt: Timestamp,
  changedAt: Timestamp,
});
export type Network = Readonly<Static<typeof Network>>;
