import { Type, type Static } from "typebox";

import { MEMBERS_MAX, TOKEN_NOTE_CHARS_MAX, TOKEN_TTL_MS_MAX } from "#shared/registry/limits.ts";
import { HostFacts } from "#shared/model/host-facts.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { DiskTemplate } from "#shared/model/instance-reports.ts";

// Schemas of muster's native API (/muster/v1), used by agents, the CLI and health probes. Fields are only ever added.
// Times are epoch milliseconds and sizes are bytes; unknown values are null, never omitted.

export const TOKEN_TTL_S_MAX = TOKEN_TTL_MS_MAX / 1000;

const Texts = Type.Array(Type.String());
const Liveness = Type.Enum(["alive", "suspect", "dead", "left", "unknown"]);

/** Error body of the native API. `code` is a kind from shared/errors/kinds.ts; `facts` holds its details. */
export const NativeError = Type.Object({
  error: Type.Object({
    code: Type.String(),
    message: Type.String(),
    facts: Type.Record(Type.String(), Type.Unknown()),
  }),
});
export type NativeError = Static<typeof NativeError>;

/** GET health/live and health/ready. `reason` explains in one sentence why the agent is not ready. */
export const Health = Type.Object({
  status: Type.Enum(["live", "ready", "not_ready"]),
  reason: Nullable(Type.String()),
});
export type Health = Static<typeof Health>;

/** GET mesh: this agent's mesh identity, for joining hosts. Unverified until the mesh authenticates it. */
export const MeshContact = Type.Object({
  peer_id: Type.String(),
  mesh_addrs: Texts,
  cluster_id: Nullable(Type.String()),
  incarnation: Nullable(Type.Integer()),
  software_version: Type.String(),
  protocol: Type.Integer(),
});
export type MeshContact = Static<typeof MeshContact>;

/**
 * `leader` and `voter` form the quorum; a `standby` is promoted when a voter is lost. Every role holds the registry and
 * serves the whole API.
 */
const Role = Type.Enum(["leader", "voter", "standby", "learner"]);

/** A member's registry record, plus its liveness and capacity as observed by this agent. */
export const Member = Type.Object({
  name: Type.String(),
  uid: Type.Integer(),
  peer: Type.String(),
  uuid: Type.String(),
  role: Role,
  status: Type.Enum(["joining", "active"]),
  liveness: Liveness,
  /** When the member was marked failed (dead beyond the grace period). Unlike liveness, all agents agree on it. */
  failed_since_ms: Nullable(Type.Integer()),
  /** When the member replaced a failed host; null if it joined as a new member. */
  took_over_at_ms: Nullable(Type.Integer()),
  addr: Type.String(),
  external_addrs: Texts,
  api_urls: Texts,
  mesh_addrs: Texts,
  rack_id: Nullable(Type.String()),
  software_version: Type.String(),
  added_at_ms: Type.Integer(),
  /** Name of the member's node group, or null. */
  group: Nullable(Type.String()),
  cores: Nullable(Type.Integer()),
  total_memory: Nullable(Type.Number()),
  /** ETag of the member's registry record, for If-Match. Does not cover liveness or capacity. */
  etag: Nullable(Type.String()),
});
export type Member = Static<typeof Member>;

/** GET members: the cluster's members, in order of uid. */
export const MemberList = Type.Object({ members: Type.Array(Member) });
export type MemberList = Static<typeof MemberList>;

/** Body of PATCH members/{name}. `group` is the target node group's name or UUID; null for none. */
export const MemberPatch = Type.Object(
  {
    group: Type.Optional(Nullable(Type.String({ minLength: 1, maxLength: 128 }))),
    addr: Type.Optional(Type.String({ minLength: 1, maxLength: 64 })),
  },
  { additionalProperties: false, minProperties: 1 },
);

const AllocPolicy = Type.Enum(["preferred", "last_resort", "unallocable"]);
const GroupFields = {
  name: Type.String({ minLength: 1, maxLength: 128 }),
  /** Whether new instances may be placed in this group: freely, only as a last resort, or never. */
  alloc_policy: Type.Optional(AllocPolicy),
  tags: Type.Optional(Type.Array(Type.String({ minLength: 1, maxLength: 128 }), { maxItems: 4096 })),
};

export const NewGroup = Type.Object(GroupFields, { additionalProperties: false });
/** Body of PATCH groups/{name}. `tags` replaces the whole list. */
export const GroupPatch = Type.Partial(NewGroup, { additionalProperties: false });

/** A node group: a named set of hosts. */
export const Group = Type.Object({
  name: Type.String(),
  uuid: Type.String(),
  alloc_policy: AllocPolicy,
  tags: Texts,
  members: Texts,
  created_at_ms: Type.Integer(),
  changed_at_ms: Type.Integer(),
  etag: Nullable(Type.String()),
});
export type Group = Static<typeof Group>;

/** GET groups: the node groups, in order of name. */
export const GroupList = Type.Object({ groups: Type.Array(Group) });

const RepairPolicy = Type.Enum(["replace", "open"]);

/** GET and PATCH cluster. Reflects exactly one registry record, so that its ETag works with If-Match. */
export const Cluster = Type.Object({
  id: Type.String(),
  name: Type.String(),
  rack_aware: Type.Boolean(),
  created_at_ms: Type.Integer(),
  /** The cluster's incarnation, which starts at 1 and increases with each recovery. */
  incarnation: Type.Integer(),
  /** When the cluster was last recovered from a registry copy; null if never. */
  recovered_at_ms: Nullable(Type.Integer()),
  settings: Type.Object({
    /** Maximum number of voters plus standbys. */
    candidate_pool_size: Type.Integer(),
    /** How long a member must be dead before it counts as failed. */
    failed_after_ms: Type.Integer(),
    /** Who may join while a member is failed: only its replacement (`replace`) or any host (`open`). */
    repair_policy: RepairPolicy,
    /** Whether a replica is promoted automatically when its primary is lost. */
    automatic_failover: Type.Boolean(),
    /** How long a host must be failed before its database replicas are recreated elsewhere. */
    copy_after_ms: Type.Integer(),
    /** The disk templates that new instances may use. */
    disk_templates: Type.Array(Type.String()),
  }),
});
export type Cluster = Static<typeof Cluster>;

export const CLUSTER_SETTINGS = {
  candidate_pool_size: Type.Integer({ minimum: 1, maximum: MEMBERS_MAX }),
  failed_after_ms: Type.Integer({ minimum: 1000, maximum: 86_400_000 }),
  repair_policy: RepairPolicy,
  automatic_failover: Type.Boolean(),
  copy_after_ms: Type.Integer({ minimum: 1000, maximum: 30 * 86_400_000 }),
};

export const ClusterPatch = Type.Object(
  {
    settings: Type.Optional(
      Type.Partial(
        Type.Object({
          ...CLUSTER_SETTINGS,
          disk_templates: Type.Array(DiskTemplate, { minItems: 1, maxItems: 16 }),
        }),
        { additionalProperties: false },
      ),
    ),
  },
  { additionalProperties: false },
);
export type ClusterPatch = Static<typeof ClusterPatch>;

/** Optional body of POST leader, which transfers leadership. `to`: name, peer id, uuid or uid of a voter. */
export const LeaderRequest = Type.Union([
  Type.Object(
    { to: Type.Optional(Type.String({ minLength: 1, maxLength: 253 })) },
    { additionalProperties: false },
  ),
  Type.Null(),
]);

export const Leader = Type.Object({ leader: Type.String(), leader_peer: Type.String() });
export type Leader = Static<typeof Leader>;

/** Response to POST leave: the cluster that this host left, and the host's bootstrap state. */
export const Left = Type.Object({
  cluster: Type.String(),
  state: Type.String(),
  reason: Nullable(Type.String()),
});
export type Left = Static<typeof Left>;

/** POST cluster/yield: the outcome for each host of the cluster incarnation that was given up. */
export const YieldedCluster = Type.Object({
  cluster: Type.String(),
  /** The surviving cluster incarnation. */
  incarnation: Type.Integer(),
  hosts: Type.Array(
    Type.Object({
      host: Type.String(),
      /** Path of the backup of the host's registry. */
      backup: Type.String(),
      /** Registry changes on this host that the surviving side of the split brain lacks; null if unknown. */
      only_here: Nullable(
        Type.Object({
          entries: Type.Integer(),
          /** Records changed by the diverging entries, such as `zones/hall 3`; `more` counts those omitted. */
          records: Texts,
          more: Type.Integer(),
        }),
      ),
    }),
  ),
  /** Hosts that could not be notified that their side of the split brain was given up. */
  not_reached: Texts,
});
export type YieldedCluster = Static<typeof YieldedCluster>;

/** GET status: the responding agent's status. */
export const AgentStatus = Type.Object({
  agent: Type.Object({
    name: Type.String(),
    peer: Type.String(),
    uuid: Type.String(),
    uid: Nullable(Type.Integer()),
    software_version: Type.String(),
    /** The agent's consensus role; null outside a cluster. */
    role: Nullable(Role),
    failed_since_ms: Nullable(Type.Integer()),
    api_urls: Texts,
    mesh_addrs: Texts,
  }),
  bootstrap: Type.Object({
    state: Type.Enum(["idle", "initiated", "running", "error", "completed"]),
    /** Why a former member is `idle` again, or what remains unfinished although the state is `completed`. */
    reason: Nullable(Type.String()),
    action: Nullable(Type.String()),
    started_at_ms: Nullable(Type.Integer()),
    ended_at_ms: Nullable(Type.Integer()),
    /** Error of the last bootstrap attempt or, on a member, of its last recovery attempt. */
    error_code: Nullable(Type.String()),
    error_details: Nullable(Type.Record(Type.String(), Type.Unknown())),
  }),
  cluster: Nullable(
    Type.Object({
      id: Type.String(),
      name: Type.String(),
      rack_aware: Type.Boolean(),
      created_at_ms: Type.Integer(),
      incarnation: Type.Integer(),
      recovered_at_ms: Nullable(Type.Integer()),
      /** Present if the cluster was recovered as a rehearsal. */
      rehearsal: Type.Optional(Type.Literal(true)),
      members: Type.Integer(),
      /** Names of the hosts that the cluster counts as failed. */
      failed: Texts,
      /** The cluster's active rules level (docs/guides/UPGRADES.md). */
      level: Type.Integer(),
      /** The next rules level that this agent supports, and the hosts to upgrade first; null if there is none. */
      next_level: Nullable(Type.Object({ level: Type.Integer(), held_back_by: Texts })),
      /** Another live incarnation of this cluster (split brain) and one of its hosts, or null. */
      split: Nullable(Type.Object({ incarnation: Type.Integer(), host: Type.String() })),
      /** Hosts with clock skew as this agent measures it, itself included; positive is ahead. */
      clocks: Type.Array(Type.Object({ host: Type.String(), offset_ms: Type.Number() })),
      /** Encryption status of database logins. */
      logins: Type.Object({
        /** Whether logins are stored encrypted. */
        encrypted: Type.Boolean(),
        /** Why this agent cannot decrypt some logins; null if it can decrypt all. */
        reason: Nullable(Type.String()),
        /** Nodes whose logins cannot be decrypted, as `HOSTNAME:NAME`. */
        unreadable: Texts,
      }),
    }),
  ),
  registry: Type.Object({
    role: Type.Enum(["leader", "follower", "candidate", "pre_candidate", "learner"]),
    term: Type.Integer(),
    /** Name of the leader's host, and its peer id. */
    leader: Nullable(Type.String()),
    leader_peer: Nullable(Type.String()),
    applied: Type.Integer(),
    commit: Type.Integer(),
    /** Upper bound on the staleness of this agent's registry; null if it was never known to be current. */
    age_ms: Nullable(Type.Number()),
    /** Host names of the voters and of the standbys. */
    voters: Texts,
    standbys: Texts,
    /** Whether a write can succeed now. If not, `missing` names the unreachable voters. */
    quorum: Type.Boolean(),
    missing: Texts,
    /** Why this agent stopped applying log entries, and the remedy; null if it is healthy. */
    halted: Nullable(Type.String()),
    /** Set when this agent rejects writes for lack of disk space. */
    disk_full: Nullable(Type.String()),
  }),
  /** Status of this agent's registry backups. */
  backups: Type.Object({
    /** When a valid backup last matched the agent's whole state; null if there is none. */
    last_success_ms: Nullable(Type.Integer()),
    /** Why the last backup failed, and the remedy; null if it succeeded. */
    failure: Nullable(Type.String()),
  }),
});
export type AgentStatus = Static<typeof AgentStatus>;

export const HostSummary = Type.Object({
  name: Type.String(),
  uid: Nullable(Type.Integer()),
  peer: Type.String(),
  liveness: Liveness,
  failed_since_ms: Nullable(Type.Integer()),
  cores: Nullable(Type.Integer()),
  total_memory: Nullable(Type.Number()),
  free_memory: Nullable(Type.Number()),
  os_version: Nullable(Type.String()),
  software_version: Nullable(Type.String()),
  collected_at_ms: Nullable(Type.Number()),
});
export type HostSummary = Static<typeof HostSummary>;

export const HostList = Type.Object({ hosts: Type.Array(HostSummary) });
export type HostList = Static<typeof HostList>;

export const Host = Type.Object({
  name: Type.String(),
  peer: Type.String(),
  /** The host's registry record; null until this agent is in a cluster. */
  member: Nullable(Member),
  liveness: Liveness,
  /** Time since this agent last saw the host alive; null if never. */
  last_seen_ms_ago: Nullable(Type.Number()),
  /** Round-trip time and clock offset measured by this agent. A positive offset means the host is ahead. */
  rtt_ms: Nullable(Type.Number()),
  clock_offset_ms: Nullable(Type.Number()),
  /** Whether the host's clock skew needs an operator's attention. */
  clock_alarm: Type.Boolean(),
  /** Version of the host's report: its agent's start count, and a counter within that run. */
  version: Nullable(Type.Object({ incarnation: Type.Integer(), count: Type.Integer() })),
  /** The host's reported facts, such as its hardware; null until its first report arrives. */
  facts: Nullable(HostFacts),
});
export type Host = Static<typeof Host>;

/**
 * GET events, event `changes`: the changes made by one log entry. The event ID is the index tagged with its log
 * history, so a client can resume at any agent with Last-Event-ID, without gaps or duplicates.
 */
export const ChangesEvent = Type.Object({
  index: Type.Integer(),
  at_ms: Type.Integer(),
  changes: Type.Array(
    Type.Object({ topic: Type.String(), op: Type.Enum(["set", "delete"]), id: Type.String() }),
  ),
});
export type ChangesEvent = Static<typeof ChangesEvent>;

/**
 * GET events, events `start` and `reset`: changes after `index` follow. `reset` means that earlier changes are no
 * longer available; reload everything with `min_index` set to `index`, then continue.
 */
export const PositionEvent = Type.Object({ index: Type.Integer() });
export type PositionEvent = Static<typeof PositionEvent>;

/** Optional body of POST tokens, which creates a join token. Its lifetime, `ttl_s`, defaults to one day. */
export const TokenRequest = Type.Union([
  Type.Object(
    {
      ttl_s: Type.Optional(Type.Integer({ minimum: 1, maximum: TOKEN_TTL_S_MAX })),
      note: Type.Optional(Type.String({ maxLength: TOKEN_NOTE_CHARS_MAX })),
    },
    { additionalProperties: false },
  ),
  Type.Null(),
]);

/** Response to POST tokens. `token` lets one host join and is returned only once. */
export const NewJoinToken = Type.Object({
  id: Type.String(),
  token: Type.String(),
  expires_at_ms: Type.Integer(),
});
export type NewJoinToken = Static<typeof NewJoinToken>;

export const JoinToken = Type.Object({
  id: Type.String(),
  note: Type.String(),
  created_by: Type.String(),
  created_at_ms: Type.Integer(),
  expires_at_ms: Type.Integer(),
  /** The host that joined with this token; `name` is null if it is no longer a member. */
  used_by: Nullable(Type.Object({ peer: Type.String(), name: Nullable(Type.String()) })),
  used_at_ms: Nullable(Type.Integer()),
  state: Type.Enum(["valid", "used", "expired"]),
});
export type JoinToken = Static<typeof JoinToken>;

/** GET tokens: the join tokens, in order of id. */
export const JoinTokenList = Type.Object({ tokens: Type.Array(JoinToken) });
export type JoinTokenList = Static<typeof JoinTokenList>;
