import { Type, type Static } from "typebox";

import { LOG_LINES_MAX } from "#shared/lib/limits.ts";
import { Finding as OneFinding, Issue as OneIssue } from "#shared/model/issues.ts";
import { Nullable } from "#shared/model/nullable.ts";

// Diagnostic endpoints of the native API (docs/reference/api/native.md).

const Texts = Type.Array(Type.String());

/** GET issues: critical ones first, and causes before their effects. `more`: how many are left out. */
export const IssueList = Type.Object({
  now_ms: Type.Integer(),
  issues: Type.Array(OneIssue),
  more: Type.Integer(),
});
export type IssueList = Static<typeof IssueList>;
export type Issue = Static<typeof OneIssue>;

/** A host and its workloads. Unreported values are null. */
export const HostRow = Type.Object({
  name: Type.String(),
  role: Type.String(),
  liveness: Type.String(),
  /** Why the host is out of service: `drained` or `offline`. Null if it is in service. */
  out_of_service: Nullable(Type.String()),
  failed_since_ms: Nullable(Type.Integer()),
  software_version: Type.String(),
  cores: Nullable(Type.Integer()),
  total_memory: Nullable(Type.Number()),
  free_memory: Nullable(Type.Number()),
  /** Usage of the host's fullest disk, from 0 to 1. */
  disk_used: Nullable(Type.Number()),
  /** The host's clock offset; positive if its clock is ahead of the responding agent's. */
  clock_offset_ms: Nullable(Type.Number()),
  /** Number of log entries that this host is behind the responding agent. Only some hosts are queried. */
  lag: Nullable(Type.Integer()),
  databases: Type.Array(
    Type.Object({ name: Type.String(), replicaset: Nullable(Type.String()), takes_writes: Type.Boolean() }),
  ),
  instances: Texts,
});
export type HostRow = Static<typeof HostRow>;

/** GET overview: the issues, and all hosts in order of uid. */
export const Overview = Type.Object({
  ...IssueList.properties,
  /** The advisory issues, which are not in `issues`. */
  advice: Type.Optional(Type.Array(OneIssue)),
  hosts: Type.Array(HostRow),
  /** Set while sharding is on. Clients otherwise skip its status, for which the agent must load the orchestrator API. */
  sharded: Type.Optional(Type.Literal(true)),
});
export type Overview = Static<typeof Overview>;

const Name = Type.String({ minLength: 1, maxLength: 253 });

/** Query of GET logs/{name}. `host` selects a database's set member; `cursor` continues from the previous response. */
export const LogQuery = Type.Object({
  kind: Type.Optional(Type.Enum(["database", "instance", "agent"])),
  host: Type.Optional(Name),
  lines: Type.Optional(Type.Integer({ minimum: 1, maximum: LOG_LINES_MAX })),
  kept: Type.Optional(
    Type.Boolean({
      description:
        "For an instance that still runs after its release has failed: end the log at that failure. Since 0.6.0.",
    }),
  ),
  masked: Type.Optional(
    Type.Boolean({ description: "For an instance: mask its secrets and values in the log. Since 0.7.0." }),
  ),
  cursor: Type.Optional(Type.String({ maxLength: 512, pattern: "^\\d+:[\\w=;.]*$" })),
});

/** GET logs/{name}: log output of a database, an instance or an agent. */
export const LogPiece = Type.Object({
  kind: Type.String(),
  host: Type.String(),
  text: Type.String(),
  cursor: Type.String(),
  removed_at_ms: Type.Optional(Type.Integer({ description: "Set if the host no longer runs the instance." })),
});
export type LogPiece = Static<typeof LogPiece>;

/** GET events/recent: the responding agent's recent registry changes, oldest first. Resume from `index`. */
export const RecentEvents = Type.Object({
  index: Type.Integer(),
  events: Type.Array(
    Type.Object({
      index: Type.Integer(),
      at_ms: Type.Integer(),
      topic: Type.String(),
      op: Type.String(),
      id: Type.String(),
      /** The changed registry record's current name; null if it is unnamed or deleted. */
      name: Nullable(Type.String()),
      /** Set if the record is a node, replica set or topology version that changed only as part of a managed database. */
      database: Type.Optional(Type.Object({ name: Type.String(), op: Type.String() })),
      /** What happened, in words; null for a change that only concerns storage. Since 0.6.0. */
      text: Nullable(Type.String()),
    }),
  ),
});
export type RecentEvents = Static<typeof RecentEvents>;

/** GET doctor: results of the diagnostic checks that the responding agent just ran. */
export const Findings = Type.Object({ host: Type.String(), findings: Type.Array(OneFinding) });
export type Finding = Static<typeof OneFinding>;
