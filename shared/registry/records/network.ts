import { Type, type Static } from "typebox";

import { Timestamp, Id } from "./shared-field-schemas.ts";

/** How instance NICs attach to a network on the host (Ganeti remote API). */
export const LinkMode = Type.Enum(["bridged", "routed", "openvswitch"]);

/** How the hosts of one node group are connected to a network. */
const NetworkLink = Type.Object({
  /** UUID of the host group that is connected to the network. */
  group: Id,
  mode: LinkMode,
  /** The bridge, routing table or switch that carries the network on each host. */
  link: Id,
  /** The network's VLAN in this host group. Empty if there is none. */
  vlan: Type.String(),
});

const NullableId = Type.Union([Id, Type.Null()]);

/** An address pool for instances. Used addresses are recorded on the instances. */
export const Network = Type.Object({
  uuid: Id,
  /** The network's name, unique among networks. */
  name: Id,
  /** The network's IPv4 subnet, such as `192.0.2.0/24`. */
  subnet: Id,
  gateway: NullableId,
  subnet6: NullableId,
  gateway6: NullableId,
  /** The first three bytes of MAC addresses in this network, such as `aa:00:01`. */
  macPrefix: NullableId,
  /** Addresses reserved in addition to the network, broadcast and gateway addresses; sorted and unique. */
  reserved: Type.Array(Id),
  /** The network's connections to host groups, sorted by group UUID. */
  links: Type.Array(NetworkLink),
  /** The network's tags, sorted and unique. */
  tags: Type.Array(Type.String()),
  createdAt: Timestamp,
  changedAt: Timestamp,
});
export type Network = Readonly<Static<typeof Network>>;
