import { Type, type Static } from "typebox";

import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import { ShardingReport } from "#shared/model/sharding.ts";
import { ShardingOutcome } from "#agent/databases/engines/sharding-interface.ts";

// Schemas of the responses from calls.lua, the code that the agent runs inside Tarantool.

/** Tarantool's vector clock (`box.info.vclock`): the position for each member that has ever written. */
export const Vclock = Type.Record(Type.String({ pattern: "^\\d+$" }), Type.Integer({ minimum: 0 }), {
  additionalProperties: false,
});

const LinkStatus = { status: Type.String(), message: Type.Optional(Type.String()) };

const Replica = Type.Object({
  uuid: Type.String(),
  /** Status of replication from another set member to this database. */
  upstream: Type.Optional(
    Type.Object({ ...LinkStatus, peer: Type.Optional(Type.String()), lag: Type.Optional(Type.Number()) }),
  ),
  /** Status of replication from this database to another set member. */
  downstream: Type.Optional(Type.Object(LinkStatus)),
});

/** A login that muster created, and its purpose. `read_user` is the variant of `user` for the read port. */
const ManagedLogin = Type.Object({
  name: Type.String(),
  purpose: Type.Enum(["user", "repl_user", "read_user", "vshard_user"]),
  /** The password hash as Tarantool stores it. */
  hash: Type.String(),
});

const Process = {
  version: Type.String(),
  /** Process uptime in seconds. */
  uptime: Type.Number(),
  /** No lease watchdog has been started or tried. */
  lacks_watchdog: Type.Optional(Type.Literal(true)),
};

const RunningState = Type.Object({
  ...Process,
  status: Type.Enum(["running", "orphan", "waiting_for_own_rows"]),
  uuid: Type.String(),
  set_uuid: Type.String(),
  read_only: Type.Boolean(),
  /** Whether an application has created any space (table) in this Tarantool. */
  has_data: Type.Boolean(),
  position: Vclock,
  /** The data's epoch, which increases with each primary whose writes it contains. */
  turn: Type.Integer({ minimum: 0 }),
  /** Clients can only read and delete. */
  only_deletes: Type.Optional(Type.Literal(true)),
  /** The database has received no changes since it loaded its data from disk. */
  is_as_loaded: Type.Optional(Type.Literal(true)),
  /** The database cannot accept writes until another node takes over its synchronous queue. */
  is_stuck: Type.Optional(Type.Literal(true)),
  /** The data ends before the primary joined the replica set. */
  predates_master: Type.Optional(Type.Literal(true)),
  /** The exhausted resource that prevents writes. */
  full: Type.Optional(Type.Union([Type.Literal("memory"), Type.Literal("disk")])),
  data_bytes: Type.Number(),
  /** `is_safe`: synchronous replication is requested. `keeps_promise`: all spaces are synchronous by now. */
  is_safe: Type.Boolean(),
  keeps_promise: Type.Boolean(),
  /** Whether this is a primary with too few replicas to acknowledge any write. */
  is_short: Type.Boolean(),
  /** Whether writes reach the disk before they are acknowledged. */
  writes_through: Type.Boolean(),
  requests_per_second: Type.Number(),
  connections: Type.Number(),
  replication: Type.Array(Replica),
  /** The scalar values of `box.cfg`. */
  cfg: Type.Record(Type.String(), Type.Union([Type.String(), Type.Number(), Type.Boolean()])),
  /** Replication sources, including those not connected yet. */
  sources: Type.Array(Type.String()),
  /** Set if the application calls `box.cfg` before muster does. `open` means writable or replicating. */
  own_start: Type.Optional(Type.Union([Type.Literal("open"), Type.Literal("sealed")])),
  /** The primary's address, which this database advertises to applications. */
  master: Type.Optional(Type.String()),
  /** Describes the writes that this replica has and its primary lacks. Replication is stopped while set. */
  diverged: Type.Optional(Type.String()),
  /** Names of the Tarantool options that the operator has set. */
  options: Type.Array(Type.String()),
  logins: Type.Array(ManagedLogin),
  watchdog_error: Type.Optional(Type.String()),
  /** Checked separately, so that an unknown vshard cannot invalidate what failover needs. */
  sharding: Type.Optional(Type.Unknown()),
});

/** The state of a Tarantool process. `bare` means that it runs but has not loaded any data. */
const InstanceState = Type.Union([
  RunningState,
  Type.Object({
    ...Process,
    status: Type.Union([Type.Literal("bare"), Type.Literal("loading"), Type.Literal("hot_standby")]),
    /** Whether the data directory contains a snapshot. */
    has_data: Type.Optional(Type.Boolean()),
  }),
]);

const Refusal = Type.Object({ option: Type.Optional(Type.String()), reason: Type.String() });

const Outcome = Type.Object({
  refused: Type.Optional(Refusal),
  /** Why Tarantool cannot execute the agent's call now. */
  unavailable: Type.Optional(Type.String()),
  /** Why the database's promotion to primary failed. */
  behind: Type.Optional(Type.String()),
  position: Type.Optional(Vclock),
  prolonged: Type.Optional(Type.Boolean()),
  ...ShardingOutcome.properties,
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
export type ManagedLogin = Static<typeof ManagedLogin>;
export type RunningState = Static<typeof RunningState>;
export type InstanceState = Static<typeof InstanceState>;
export type Outcome = Static<typeof Outcome>;

export const stateChecker = lazyValidator(InstanceState);
export const outcomeChecker = lazyValidator(Outcome);
export const shardingChecker = lazyValidator(ShardingReport);
export const vclockChecker = lazyValidator(Vclock);

export function isRunning(state: InstanceState): state is RunningState {
  return state.status === "running" || state.status === "orphan" || state.status === "waiting_for_own_rows";
}
