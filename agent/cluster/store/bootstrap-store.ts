import { Type } from "typebox";

import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import type { JournaledWriter } from "./journaled-writer.ts";
import { KEYS } from "./key-layout.ts";
import { decodeJsonRecord, encodeRecord, type Checker } from "./checksummed-record.ts";
import type { Database } from "./leveldb.ts";
import type { BootstrapStore } from "#agent/ports/cluster-stores.ts";
import {
  BOOTSTRAP_ACTIONS,
  BOOTSTRAP_ERROR_CODES,
  type BootstrapState,
} from "#shared/cluster/bootstrap/state-machine.ts";
import { BOOTSTRAP_STEPS_MAX } from "#shared/lib/limits.ts";

const Time = Type.Integer({ minimum: 0 });
const attempt = {
  action: Type.Enum([...BOOTSTRAP_ACTIONS]),
  attempt: Type.Integer({ minimum: 0 }),
  startedAt: Time,
};
const Failure = Type.Object({
  code: Type.Enum([...BOOTSTRAP_ERROR_CODES]),
  details: Type.Object({ message: Type.String() }),
});
const Step = Type.Object({
  name: Type.String(),
  state: Type.Enum(["running", "done", "failed"]),
  start: Time,
  end: Type.Union([Time, Type.Null()]),
});
/** The recorded steps of a bootstrap attempt. Absent in records written by older versions. */
const steps = Type.Optional(Type.Array(Step, { maxItems: BOOTSTRAP_STEPS_MAX }));
const completed = { ...attempt, endedAt: Time, steps, doubt: Type.Optional(Type.String()) };
const member = Type.Optional(Type.Object({ ...completed, incarnation: Type.Integer({ minimum: 1 }) }));
const recovery = Type.Optional(
  Type.Object({ failure: Failure, attempt: attempt.attempt, startedAt: Time, endedAt: Time, steps }),
);

/** On-disk schema of the states in shared/cluster/bootstrap/state-machine.ts. */
const StateRecord = lazyValidator(
  Type.Union([
    Type.Object({
      name: Type.Literal("idle"),
      reason: Type.Optional(Type.String()),
      retired: Type.Optional(Type.String()),
      clusterGoesOn: Type.Optional(Type.Literal(true)),
    }),
    Type.Object({ name: Type.Enum(["initiated", "running"]), ...attempt, member }),
    Type.Object({ name: Type.Literal("error"), ...completed, failure: Failure }),
    Type.Object({ name: Type.Literal("completed"), ...completed, recovery }),
  ]),
) as Checker<unknown> as Checker<BootstrapState>;

const IDLE: BootstrapState = { name: "idle" };

/** Persists this host's bootstrap state, which is `idle` on a fresh disk. */
export class LevelBootstrapStore implements BootstrapStore {
  readonly #db: Database;
  readonly #writes: JournaledWriter;

  constructor(deps: { readonly db: Database; readonly writes: JournaledWriter }) {
    this.#db = deps.db;
    this.#writes = deps.writes;
  }

  async load(): Promise<BootstrapState> {
    const record = await this.#db.get(KEYS.bootstrap);
    return record === undefined ? IDLE : decodeJsonRecord(record, StateRecord, "the bootstrap state");
  }

  async save(state: BootstrapState): Promise<void> {
    const value = encodeRecord(JSON.stringify(state));
    await this.#writes.write([{ type: "put", key: KEYS.bootstrap, value }]);
  }
}
