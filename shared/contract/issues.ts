import { Type, type Static } from "typebox";

import { LOG_LINES_MAX } from "#shared/lib/limits.ts";
import { Finding as OneFinding, Issue as OneIssue } from "#shared/model/issues.ts";

// What an operator looks at when something is wrong, in the native API (docs/api/native.md).

const Nullable = <T extends Type.TSchema>(schema: T) => Type.Union([schema, Type.Null()]);
const Texts = Type.Array(Type.String());

/** GET issues: critical ones first, and causes before their effects. `more`: how many are left out. */
export const IssueList = Type.Object({
  now_ms: Type.Integer(),
  issues: Type.Array(OneIssue),
  more: Type.Integer(),
});
export type IssueList = Static<typeof IssueList>;
export type Issue = Static<typeof OneIssue>;

/** A host with what it does. What nobody has told is null. */
export const HostRow = Type.Object({
  name: Type.String(),
  role: Type.String(),
  liveness: Type.String(),
  /** `drained` or `offline`; null: it serves. */
  out_of_service: Nullable(Type.String()),
  failed_since_ms: Nullable(Type.Integer()),
  software_version: Type.String(),
  cores: Nullable(Type.Integer()),
  total_memory: Nullable(Type.Number()),
  free_memory: Nullable(Type.Number()),
  /** Of its fullest disk, from 0 to 1. */
  disk_used: Nullable(Type.Number()),
  /** Positive: ahead of the asked agent's. */
  clock_offset_ms: Nullable(Type.Number()),
  /** Entries of the log that the asked agent has and this host lacks. Only some hosts are asked. */
  lag: Nullable(Type.Integer()),
  databases: Type.Array(
    Type.Object({ name: Type.String(), replicaset: Nullable(Type.String()), takes_writes: Type.Boolean() }),
  ),
  instances: Texts,
});
export type HostRow = Static<typeof HostRow>;

/** GET overview: the issues, and all hosts in order of uid. */
export const Overview = Type.Object({ ...IssueList.properties, hosts: Type.Array(HostRow) });
export type Overview = Static<typeof Overview>;

const Name = Type.String({ minLength: 1, maxLength: 253 });

/** Query of GET logs/{name}. `host`: whose copy of a database. `cursor`: of the answer before, for what has come since. */
export const LogQuery = Type.Object({
  kind: Type.Optional(Type.Enum(["database", "instance", "agent"])),
  host: Type.Optional(Name),
  lines: Type.Optional(Type.Integer({ minimum: 1, maximum: LOG_LINES_MAX })),
  cursor: Type.Optional(Type.String({ maxLength: 512, pattern: "^\\d+:[\\w=;.]*$" })),
});

/** GET logs/{name}: what a database, an instance or the agent of a host has printed. */
export const LogPiece = Type.Object({
  kind: Type.String(),
  host: Type.String(),
  text: Type.String(),
  cursor: Type.String(),
});
export type LogPiece = Static<typeof LogPiece>;

/** GET events/recent: the newest changes of the registry that the asked agent remembers, oldest first. `index`: where to go on. */
export const RecentEvents = Type.Object({
  index: Type.Integer(),
  events: Type.Array(
    Type.Object({
      index: Type.Integer(),
      at_ms: Type.Integer(),
      topic: Type.String(),
      op: Type.String(),
      id: Type.String(),
      /** What the record is called now; null: it has no name, or is gone. */
      name: Nullable(Type.String()),
    }),
  ),
});
export type RecentEvents = Static<typeof RecentEvents>;

/** GET doctor: what the asked agent has measured just now. */
export const Findings = Type.Object({ host: Type.String(), findings: Type.Array(OneFinding) });
export type Finding = Static<typeof OneFinding>;
