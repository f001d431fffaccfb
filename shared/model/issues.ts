import { Type, type Static } from "typebox";

const Nullable = <T extends Type.TSchema>(schema: T) => Type.Union([schema, Type.Null()]);

/** `critical`: something does not serve, or data is about to be lost. `warning`: it can wait for the morning. */
const Severity = Type.Enum(["critical", "warning"]);

const RemedyCall = Type.Object({
  method: Type.Enum(["POST", "PUT", "PATCH"]),
  /** From the root of the asked agent, with its query. */
  path: Type.String(),
  /** As JSON; absent: it has none. */
  body: Type.Optional(Type.Unknown()),
  /** The next one is made even if the job of this one fails. */
  may_fail: Type.Optional(Type.Boolean()),
});
export type RemedyCall = Static<typeof RemedyCall>;

/** What the command of an issue does, for a button. */
const RemedyAction = Type.Object({
  label: Type.String(),
  /** What to say when it has worked. */
  done: Type.String(),
  /** The least role that may. */
  role: Type.Enum(["admin", "operator"]),
  /** What can be lost, to be confirmed first; null: nothing. */
  warning: Nullable(Type.String()),
  /** Each is made when the job of the one before has ended. */
  calls: Type.Array(RemedyCall),
});
export type RemedyAction = Static<typeof RemedyAction>;

/** One thing that is wrong. `kind` and `subject` tell it from all others; the texts are for people, and may change. */
export const Issue = Type.Object({
  kind: Type.String(),
  severity: Severity,
  /** The host, database or instance; empty: the cluster. */
  subject: Type.String(),
  /** The hosts that it is about. */
  hosts: Type.Array(Type.String()),
  /** It has been so since then at least. Where nobody has noted its beginning, when the asked agent first listed it. */
  since_ms: Type.Integer(),
  summary: Type.String(),
  meaning: Type.String(),
  /** What to do; it leads up to `command`. */
  remedy: Type.String(),
  /** For a shell, as it is. */
  command: Type.String(),
  /** The host on which it is to be typed; null: any. */
  run_on: Nullable(Type.String()),
  /** Absent: the command needs a host's shell, or only looks. */
  action: Type.Optional(RemedyAction),
});
export type Issue = Static<typeof Issue>;

/** One thing that was examined. `remedy`: null when it is well. */
export const Finding = Type.Object({
  check: Type.String(),
  text: Type.String(),
  remedy: Nullable(Type.String()),
});
export type Finding = Static<typeof Finding>;
