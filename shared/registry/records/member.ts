import { Type, type Static } from "typebox";

import { EngineKind } from "#shared/model/engine-kinds.ts";
import { MEMBER_ADDRESSES_MAX } from "#shared/registry/limits.ts";
import { Address, Timestamp, Count, Peer, Uuid } from "./shared-field-schemas.ts";
import { Provenance } from "./creator-chain.ts";
import { HostParameterOverrides } from "./instance-policy.ts";

/** The details that a host reports when it joins; the cluster adds the uid. */
export const NewMember = Type.Object({
  peer: Peer,
  uuid: Uuid,
  /** Hostname, unique among members. */
  name: Type.String({ minLength: 1, maxLength: 253 }),
  /** The host's cluster address: the IP address at which other hosts reach its workloads. */
  addr: Address,
  external_addrs: Type.Array(Address, { maxItems: MEMBER_ADDRESSES_MAX }),
  mesh_addrs: Type.Array(Address, { maxItems: MEMBER_ADDRESSES_MAX }),
  /** URLs of the host's REST API, such as `https://10.0.0.1:9443`. */
  api_urls: Type.Array(Address, { maxItems: 16 }),
  rack_id: Type.Union([Type.String({ maxLength: 63 }), Type.Null()]),
  /** The host's muster version, which determines the rules level it supports (see rules-level.ts). */
  software_version: Type.String({ maxLength: 64 }),
  /** Optional node fields from the bootstrap request. Only stored and reported, unless noted otherwise. */
  second_rack_id: Type.Optional(Type.String({ maxLength: 63 })),
  accept_servers: Type.Optional(Type.Boolean()),
  /** Whether internal addresses are IPv6. Must be the same on all members; see `node_config_mismatch`. */
  use_internal_ipv6: Type.Optional(Type.Boolean()),
  max_listeners: Type.Optional(Type.Integer({ minimum: 0 })),
  max_redis_servers: Type.Optional(Type.Integer({ minimum: 0 })),
  bigstore_enabled: Type.Optional(Type.Boolean()),
  bigstore_driver: Type.Optional(Type.String({ maxLength: 32 })),
  /**
   * Directory of the agent's unix socket; absent if there is none or it is in the data directory. See
   * `socket_directory_mismatch`.
   */
  socket_directory: Type.Optional(Type.String({ maxLength: 256 })),
  /**
   * Sizes of main memory and of the bigstore file system; absent if unknown. Stored as well as gossiped, so that a
   * replacement can be checked against a failed host whose facts no live member has.
   */
  memory_bytes: Type.Optional(Type.Integer({ minimum: 0 })),
  flash_bytes: Type.Optional(Type.Integer({ minimum: 0 })),
});
export type NewMember = Static<typeof NewMember>;

/** A database on a host. Can be registered as a node. */
export const DeclaredEngine = Type.Object({
  uuid: Uuid,
  /** The database's name, unique on its host. */
  name: Type.String({ minLength: 1, maxLength: 63 }),
  engine: EngineKind,
});
export type DeclaredEngine = Readonly<Static<typeof DeclaredEngine>>;

/** A host's WireGuard public key, and its UDP port at the host's cluster address. */
export const TunnelEndpoint = Type.Object({
  key: Type.String({ pattern: "^[A-Za-z0-9+/]{43}=$" }),
  port: Type.Integer({ minimum: 1024, maximum: 65_535 }),
});
export type TunnelEndpoint = Static<typeof TunnelEndpoint>;

/** The `directUpTo` of a host without a tunnel. */
export const ALL_UIDS = 2 ** 31 - 1;

export const Member = Type.Object({
  ...NewMember.properties,
  /** The member's numeric ID: small, unique in the cluster and never reused. */
  uid: Count,
  /** `joining`: added, but without a registry copy yet. `active`: a full member. Liveness is tracked separately. */
  status: Type.Enum(["joining", "active"]),
  addedAt: Timestamp,
  /**
   * Log time at which the leader marked this member failed (dead beyond the grace period), or null. Unlike liveness,
   * all agents agree on it. Lasts until the member returns or is replaced.
   */
  failedAt: Type.Union([Timestamp, Type.Null()]),
  /**
   * When the host took over an existing member slot, a failed member's or its own; absent for a new member. The slot
   * survives an aborted join.
   */
  tookOverAt: Type.Optional(Timestamp),
  /** The NIC that last had `addr`. */
  addrNic: Type.Optional(Type.String()),
  /** Set for a cluster's first host if its request named no address, until a second host joins. */
  addrIsGuess: Type.Optional(Type.Literal(true)),
  /** Log index of the last change of `addr`. The host's workloads follow only such a change. */
  addrIndex: Type.Optional(Count),
  /** The subnet of the host's containers, and its tunnel if it can run one. The host sets it after its join. */
  network: Type.Optional(Type.Object({ subnet: Type.String(), tunnel: Type.Optional(TunnelEndpoint) })),
  /** The hosts up to this uid may have talked to this one outside the tunnel; see `linkOf`. */
  directUpTo: Type.Optional(Count),
  /** When the member record was last changed, if that is known. */
  changedAt: Type.Optional(Timestamp),
  group: Type.Optional(Uuid),
  /** The databases declared in the host's configuration, if any. */
  engines: Type.Optional(Type.Array(DeclaredEngine)),
  /** Set by an admin. A `drained` host gets no new work; an `offline` one is expected down. Neither gains a vote. */
  outOfService: Type.Optional(Type.Enum(["drained", "offline"])),
  /**
   * Eligibility as voter or standby: `always` (regardless of pool size) or `never`. If absent, eligible while the pool
   * has capacity.
   */
  candidacy: Type.Optional(Type.Enum(["always", "never"])),
  /** The host's tags, sorted and unique; absent if there are none. */
  tags: Type.Optional(Type.Array(Type.String())),
  /** Who last admitted this host. Absent if it created the cluster or the user is unknown. */
  from: Type.Optional(Provenance),
  /** Overrides of the node group's host parameters. */
  hostParameters: Type.Optional(HostParameterOverrides),
});
export type Member = Readonly<Static<typeof Member>>;

/** Returns the fields, such as administrator settings, that a host inherits from the member it replaces. */
export function inheritedMemberFields(predecessor: Member | undefined): Partial<Member> {
  const { group, tags, candidacy, hostParameters, engines } = predecessor ?? {};
  return {
    ...(engines === undefined ? {} : { engines }),
    ...(group === undefined ? {} : { group }),
    ...(tags === undefined ? {} : { tags }),
    ...(candidacy === undefined ? {} : { candidacy }),
    ...(hostParameters === undefined ? {} : { hostParameters }),
  };
}

/** Returns the `addrIndex` of a host that takes a member's place at log index `index`, with the address `addr`. */
export function addressChangeOf(
  predecessor: Member | undefined,
  addr: string,
  index: number,
): Pick<Member, "addrIndex"> {
  if (predecessor === undefined) return {};
  const addrIndex = predecessor.addr === addr ? predecessor.addrIndex : index;
  return addrIndex === undefined ? {} : { addrIndex };
}

/** Copies only the schema's fields from a joining host's self-description, dropping any others. */
export function pickMemberFields(reported: NewMember): NewMember {
  const fields = Object.keys(NewMember.properties) as (keyof NewMember)[];
  const given = fields.filter((field) => reported[field] !== undefined);
  return Object.fromEntries(given.map((field) => [field, reported[field]])) as NewMember;
}
