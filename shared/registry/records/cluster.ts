import { Type, type Static } from "typebox";

import { CERTIFICATE_CHARS_MAX } from "#shared/registry/limits.ts";
import { Address, At, Count, Id } from "#shared/registry/records/fields.ts";
import { OwnHostParameters, OwnInstancePolicy } from "#shared/registry/records/instance-policy.ts";

/** Redis Enterprise's cluster policy: kept and shown; `rack_aware` is a property of the cluster itself. */
export const ClusterPolicy = Type.Object({
  default_shards_placement: Type.Enum(["dense", "sparse"]),
  default_sharded_proxy_policy: Type.Enum(["single", "all-master-shards", "all-nodes"]),
  default_non_sharded_proxy_policy: Type.Enum(["single", "all-master-shards", "all-nodes"]),
  default_fork_evict_ram: Type.Boolean(),
  shards_overbooking: Type.Boolean(),
});
export type ClusterPolicy = Static<typeof ClusterPolicy>;

/** A DNS zone under which the cluster's names may be found: kept and shown. */
export const DnsSuffix = Type.Object({
  name: Type.String({ minLength: 1, maxLength: 253 }),
  cluster_default: Type.Optional(Type.Boolean()),
  use_aaaa_ns: Type.Optional(Type.Boolean()),
  use_internal_addr: Type.Optional(Type.Boolean()),
  slaves: Type.Optional(Type.Array(Address, { maxItems: 16 })),
});
export type DnsSuffix = Static<typeof DnsSuffix>;

/** What an administrator may tune for the whole cluster. */
const ClusterSettings = Type.Object({
  /** How many members at most may be voters or stand by to become one (Ganeti: candidate_pool_size). */
  candidatePoolSize: Count,
  /** How long a member must be dead before it is marked as failed. Milliseconds. */
  failedAfterMs: Count,
  /** `replace`: while a member is failed, only hosts that take its place may join. `open`: any may. */
  repairPolicy: Type.Enum(["replace", "open"]),
  /** Whether a replica takes the place of a replica set's master that is lost. Absent: it does. */
  automaticFailover: Type.Optional(Type.Literal(false)),
  /** How long a host must have counted as failed before its copies of databases are made anew elsewhere. Absent: COPY_AFTER_MS_DEFAULT. Milliseconds. */
  copyAfterMs: Type.Optional(Count),
});
export type ClusterSettings = Readonly<Static<typeof ClusterSettings>>;

/** Who issues the certificates of the agents' APIs. */
export const Authority = Type.Object({
  /** PEM: its own first, then those of who has issued that. */
  certificate: Type.String({ maxLength: CERTIFICATE_CHARS_MAX }),
  /** Encrypted with a key for logins. */
  key: Type.String({ maxLength: CERTIFICATE_CHARS_MAX }),
  /** Also to hosts whose certificates are older than authorities, and may be all that their clients trust. */
  forAll: Type.Optional(Type.Literal(true)),
});
export type Authority = Readonly<Static<typeof Authority>>;

export const ClusterInfo = Type.Object({
  id: Id,
  name: Type.String(),
  rackAware: Type.Boolean(),
  createdAt: At,
  settings: ClusterSettings,
  /** 1 at first; each recovery adds one. Agents of an earlier one are no part of the cluster any more. */
  incarnation: Count,
  /** When it was last recovered; null: never. */
  recoveredAt: Type.Union([At, Type.Null()]),
  /** When this record was changed last; absent before level 3. */
  changedAt: Type.Optional(At),
  policy: ClusterPolicy,
  /** Empty: none. */
  license: Type.String(),
  dnsSuffixes: Type.Array(DnsSuffix),
  /** PEM; empty: no certificate proves anybody. */
  trustedCa: Type.String(),
  /** Fewest characters of a new password; absent: one. */
  passwordMinLength: Type.Optional(Count),
  /** In order, each once; absent: none. */
  tags: Type.Optional(Type.Array(Type.String())),
  /** What differs from the defaults; absent: nothing. */
  instancePolicy: Type.Optional(OwnInstancePolicy),
  hostParameters: Type.Optional(OwnHostParameters),
  authority: Type.Optional(Authority),
});
export type ClusterInfo = Readonly<Static<typeof ClusterInfo>>;

/** A reboot, or a small repair, is over by then. */
export const COPY_AFTER_MS_DEFAULT = 600_000;

/** What a cluster begins with. */
export const SETTINGS_DEFAULT: ClusterSettings = {
  candidatePoolSize: 10,
  failedAfterMs: 60_000,
  repairPolicy: "replace",
};

/** Redis Enterprise's defaults. */
export const POLICY_DEFAULT: ClusterPolicy = {
  default_shards_placement: "sparse",
  default_sharded_proxy_policy: "all-master-shards",
  default_non_sharded_proxy_policy: "single",
  default_fork_evict_ram: false,
  shards_overbooking: true,
};
