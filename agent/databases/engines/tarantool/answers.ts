import { Type, type Static } from "typebox";

import { checkerOf } from "#shared/lib/checker.ts";

// What instance.lua answers.

/** Where a database of Tarantool is with each member that writes or wrote: `box.info.vclock`. */
export const Vclock = Type.Record(Type.String({ pattern: "^\\d+$" }), Type.Integer({ minimum: 0 }), {
  additionalProperties: false,
});

const Half = {
  status: Type.String(),
  message: Type.Optional(Type.String()),
};

const Member = Type.Object({
  uuid: Type.String(),
  /** From there to here. */
  upstream: Type.Optional(
    Type.Object({ ...Half, peer: Type.Optional(Type.String()), lag: Type.Optional(Type.Number()) }),
  ),
  /** From here to there. */
  downstream: Type.Optional(Type.Object(Half)),
});

/** A login that muster has made, and its purpose. `read_user` is the variant of `user` for the read port. */
const KnownLogin = Type.Object({
  name: Type.String(),
  purpose: Type.Enum(["user", "repl_user", "read_user"]),
  /** Of the password, as the engine keeps it. */
  hash: Type.String(),
});

const Process = {
  version: Type.String(),
  /** Seconds. */
  uptime: Type.Number(),
};

const Running = Type.Object({
  ...Process,
  status: Type.Union([Type.Literal("running"), Type.Literal("orphan")]),
  uuid: Type.String(),
  set_uuid: Type.String(),
  read_only: Type.Boolean(),
  /** Whether an application has made anything there. */
  has_data: Type.Boolean(),
  position: Vclock,
  /** Grows with each master whose writes its data has. */
  turn: Type.Integer({ minimum: 0 }),
  /** It has got nothing since it loaded its data from the disk. */
  is_as_loaded: Type.Optional(Type.Literal(true)),
  /** It can take no writes before another one has taken over its queue. */
  is_stuck: Type.Optional(Type.Literal(true)),
  /** What is full. */
  full: Type.Optional(Type.Union([Type.Literal("memory"), Type.Literal("disk")])),
  data_bytes: Type.Number(),
  /** Whether it was told to answer writes only once enough replicas have them, and whether all spaces are so by now. */
  is_safe: Type.Boolean(),
  keeps_promise: Type.Boolean(),
  /** Whether it is the master, and too few replicas are there to answer any write. */
  is_short: Type.Boolean(),
  /** Whether a write is on the disk before it is answered. */
  writes_through: Type.Boolean(),
  requests_per_second: Type.Number(),
  connections: Type.Number(),
  replication: Type.Array(Member),
  /** `box.cfg`, without what is a list. */
  cfg: Type.Record(Type.String(), Type.Union([Type.String(), Type.Number(), Type.Boolean()])),
  /** From whom it replicates, or will once they answer. */
  sources: Type.Array(Type.String()),
  /** Its program configures the engine itself, before muster: `open` takes writes, or follows others. Absent: it leaves that to muster. */
  own_start: Type.Optional(Type.Union([Type.Literal("open"), Type.Literal("sealed")])),
  /** Where it sends the application for writes. */
  master: Type.Optional(Type.String()),
  /** What it has that its master lacks, in words: it does not follow that one. */
  diverged: Type.Optional(Type.String()),
  /** Names of the options that the operator has set. */
  options: Type.Array(Type.String()),
  logins: Type.Array(KnownLogin),
});

/** A database as it is. `bare`: the process runs, and no data is loaded yet. */
const Look = Type.Union([
  Running,
  Type.Object({
    ...Process,
    status: Type.Union([Type.Literal("bare"), Type.Literal("loading"), Type.Literal("hot_standby")]),
    /** Whether there is data in its folder. */
    has_data: Type.Optional(Type.Boolean()),
  }),
]);

const Refusal = Type.Object({ option: Type.Optional(Type.String()), reason: Type.String() });

const Outcome = Type.Object({
  refused: Type.Optional(Refusal),
  /** Why it cannot be done now. */
  unavailable: Type.Optional(Type.String()),
  /** Why it was not promoted. */
  behind: Type.Optional(Type.String()),
  position: Type.Optional(Vclock),
  prolonged: Type.Optional(Type.Boolean()),
  has_vshard: Type.Optional(Type.Boolean()),
  written: Type.Optional(Type.Boolean()),
  dump: Type.Optional(
    Type.Object({
      folder: Type.String(),
      files: Type.Array(Type.String()),
      position: Vclock,
      version: Type.String(),
      memory: Type.Number(),
    }),
  ),
});

export type Vclock = Static<typeof Vclock>;
export type KnownLogin = Static<typeof KnownLogin>;
export type Running = Static<typeof Running>;
export type Look = Static<typeof Look>;
export type Outcome = Static<typeof Outcome>;

export const looks = checkerOf(Look);
export const outcomes = checkerOf(Outcome);
export const vclocks = checkerOf(Vclock);

export function isRunning(look: Look): look is Running {
  return look.status === "running" || look.status === "orphan";
}
