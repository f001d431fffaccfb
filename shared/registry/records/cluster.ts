import { Type, type Static } from "typebox";

import { CERTIFICATE_CHARS_MAX } from "#shared/registry/limits.ts";
import { Address, Timestamp, Count, Id } from "./shared-field-schemas.ts";
import { HostParameterOverrides, InstancePolicyOverrides } from "./instance-policy.ts";
import { InitialBuckets } from "./sharding.ts";
import { Ancestry } from "#shared/model/stored-backups.ts";

/** Redis Enterprise's cluster policy; only stored and reported. `rack_aware` is stored on the cluster itself. */
export const ClusterPolicy = Type.Object({
  default_shards_placement: Type.Enum(["dense", "sparse"]),
  default_sharded_proxy_policy: Type.Enum(["single", "all-master-shards", "all-nodes"]),
  default_non_sharded_proxy_policy: Type.Enum(["single", "all-master-shards", "all-nodes"]),
  default_fork_evict_ram: Type.Boolean(),
  shards_overbooking: Type.Boolean(),
});
export type ClusterPolicy = Static<typeof ClusterPolicy>;

/** A DNS zone for the cluster's names; only stored and reported. */
export const DnsSuffix = Type.Object({
  name: Type.String({ minLength: 1, maxLength: 253 }),
  cluster_default: Type.Optional(Type.Boolean()),
  use_aaaa_ns: Type.Optional(Type.Boolean()),
  use_internal_addr: Type.Optional(Type.Boolean()),
  slaves: Type.Optional(Type.Array(Address, { maxItems: 16 })),
});
export type DnsSuffix = Static<typeof DnsSuffix>;

/** Cluster-wide settings that administrators can change. */
const ClusterSettings = Type.Object({
  /** Maximum number of voters plus standbys (Ganeti: `candidate_pool_size`). */
  candidatePoolSize: Count,
  /** How long a member must be dead before it is marked as failed. */
  failedAfterMs: Count,
  /** Who may join while a member is failed: only its replacement (`replace`) or any host (`open`). */
  repairPolicy: Type.Enum(["replace", "open"]),
  /** Whether a replica is promoted automatically when its primary is lost. Absent means true. */
  automaticFailover: Type.Optional(Type.Literal(false)),
  /** How long a host must be failed before its replicas are recreated elsewhere; see `COPY_AFTER_MS_DEFAULT`. */
  copyAfterMs: Type.Optional(Count),
});
export type ClusterSettings = Readonly<Static<typeof ClusterSettings>>;

/** The CA that issues the agents' API certificates. */
export const Authority = Type.Object({
  /** PEM chain: the CA's certificate, then its issuers. */
  certificate: Type.String({ maxLength: CERTIFICATE_CHARS_MAX }),
  /** The CA's private key, encrypted with a login key. */
  key: Type.String({ maxLength: CERTIFICATE_CHARS_MAX }),
  /** Whether to also replace host certificates that predate the CA, which clients may have pinned. */
  forAll: Type.Optional(Type.Literal(true)),
});
export type Authority = Readonly<Static<typeof Authority>>;

export const ClusterInfo = Type.Object({
  id: Id,
  name: Type.String(),
  rackAware: Type.Boolean(),
  createdAt: Timestamp,
  settings: ClusterSettings,
  /** The cluster's incarnation: 1, raised by each recovery. Agents of an earlier one are no longer members. */
  incarnation: Count,
  recoveredAt: Type.Union([Timestamp, Type.Null()]),
  /** Set by a recovery. */
  ancestry: Type.Optional(Ancestry),
  /** Set by a recovery as a rehearsal. `started` has the IDs of the instances and scaling groups that may run. */
  rehearsal: Type.Optional(Type.Object({ started: Type.Array(Id) })),
  /** When the cluster record was last changed, if that is known. */
  changedAt: Type.Optional(Timestamp),
  policy: ClusterPolicy,
  /** The cluster's license text. Empty if there is none. */
  license: Type.String(),
  dnsSuffixes: Type.Array(DnsSuffix),
  /** Trusted CAs in PEM; empty disables authentication by certificate. */
  trustedCa: Type.String(),
  /** Minimum length of new passwords, as configured; `passwordMinLengthOf` returns the one in effect. */
  passwordMinLength: Type.Optional(Count),
  /** The cluster's tags, sorted and unique; absent if there are none. */
  tags: Type.Optional(Type.Array(Type.String())),
  instancePolicy: Type.Optional(InstancePolicyOverrides),
  hostParameters: Type.Optional(HostParameterOverrides),
  authority: Type.Optional(Authority),
  /** The CA that a pending renewal switches to. It is trusted already, but issues nothing. */
  nextAuthority: Type.Optional(
    Type.Object({ ...Type.Omit(Authority, ["forAll"]).properties, createdAt: Timestamp }),
  ),
  /** The CA before the last switch, without its key. It is trusted for `FORMER_AUTHORITY_MS`. */
  formerAuthority: Type.Optional(
    Type.Object({ certificate: Authority.properties.certificate, replacedAt: Timestamp }),
  ),
  /** Present once vshard's buckets exist or are being created. `pending` lists those not yet confirmed. */
  bucketBootstrap: Type.Optional(Type.Object({ pending: Type.Array(InitialBuckets) })),
});
export type ClusterInfo = Readonly<Static<typeof ClusterInfo>>;

/** Default wait before a failed host's replicas are recreated elsewhere; allows for a reboot or minor repair. */
export const COPY_AFTER_MS_DEFAULT = 600_000;

export const SETTINGS_DEFAULT: ClusterSettings = {
  candidatePoolSize: 10,
  failedAfterMs: 60_000,
  repairPolicy: "replace",
};

/** Redis Enterprise's default cluster policy. */
export const POLICY_DEFAULT: ClusterPolicy = {
  default_shards_placement: "sparse",
  default_sharded_proxy_policy: "all-master-shards",
  default_non_sharded_proxy_policy: "single",
  default_fork_evict_ram: false,
  shards_overbooking: true,
};
