import { Type, type Static } from "typebox";
import { Nullable } from "./nullable.ts";

/** An issue's severity. `critical`: an outage or imminent data loss. `warning`: not urgent. */
const Severity = Type.Enum(["critical", "warning"]);

const RemedyCall = Type.Object({
  method: Type.Enum(["POST", "PUT", "PATCH"]),
  /** Path and query of a remedy's API call, relative to the root of the queried agent. */
  path: Type.String(),
  body: Type.Optional(Type.Unknown()),
  /** Whether the remedy continues with its next API call even if this call's job fails. */
  may_fail: Type.Optional(Type.Boolean()),
});
export type RemedyCall = Static<typeof RemedyCall>;

/** The API equivalent of an issue's command, for a button in the UI. */
const RemedyAction = Type.Object({
  label: Type.String(),
  /** Message displayed once the issue's remedy has succeeded. */
  done: Type.String(),
  /** Minimum user role required to run the issue's remedy. */
  role: Type.Enum(["admin", "operator"]),
  /** Possible losses that the user must confirm before the remedy runs, or null if there are none. */
  warning: Nullable(Type.String()),
  /** The remedy's API calls, each made after the previous call's job has finished. */
  calls: Type.Array(RemedyCall),
});
export type RemedyAction = Static<typeof RemedyAction>;

/** A problem in the cluster, identified by `kind` and `subject`. The texts are for people and may change. */
export const Issue = Type.Object({
  kind: Type.String(),
  severity: Severity,
  /** Set on a warning about a lasting choice, which monitoring should ignore. */
  advisory: Type.Optional(Type.Literal(true)),
  /** The host, database or instance that the issue affects. Empty for the whole cluster. */
  subject: Type.String(),
  hosts: Type.Array(Type.String()),
  /** When the issue started or, if that was not recorded, when the queried agent first listed it. */
  since_ms: Type.Integer(),
  summary: Type.String(),
  meaning: Type.String(),
  /** Advice on fixing the issue, which introduces the suggested command. */
  remedy: Type.String(),
  /** The shell command suggested for the issue. It can be run verbatim. */
  command: Type.String(),
  /** Host on which to run the issue's suggested command, or null for any host. */
  run_on: Nullable(Type.String()),
  /** The API action equivalent to the issue's command. Absent if it is read-only or needs a shell on a host. */
  action: Type.Optional(RemedyAction),
});
export type Issue = Static<typeof Issue>;

/** The result of one doctor check. `remedy` is null if it passed. */
export const Finding = Type.Object({
  check: Type.String(),
  text: Type.String(),
  remedy: Nullable(Type.String()),
});
export type Finding = Static<typeof Finding>;
