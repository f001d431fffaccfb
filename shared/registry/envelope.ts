import { Type, type Static } from "typebox";

import { USER_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import { Via } from "#shared/registry/records/audit.ts";
import { Peer } from "#shared/registry/records/fields.ts";
import { Login } from "#shared/registry/records/user.ts";
import { TOPICS, type Topic } from "#shared/registry/tables.ts";

/** A precondition of a command: compare and set on one record. An empty id stands for the whole topic. */
export const Expectation = Type.Object({
  topic: Type.Unsafe<Topic>(Type.Enum([...TOPICS])),
  id: Type.String({ maxLength: 256 }),
  version: Type.Integer({ minimum: 0 }),
});
export type Expectation = Static<typeof Expectation>;

/**
 * What one log entry of kind `command` carries. `origin`, `session`, `seq`, `ack` make an agent's own repetition of a
 * proposal take effect once (client sessions, Raft dissertation §6.3): `session` is the agent's start count, `seq` counts
 * its commands, and every command below `ack` has been answered. `key` is the caller's Idempotency-Key, if any.
 */
export const Envelope = Type.Object({
  /** 2 when it carries `expect`: a version that does not know preconditions must not apply it without. */
  v: Type.Union([Type.Literal(1), Type.Literal(2)]),
  origin: Peer,
  session: Type.Integer({ minimum: 1 }),
  seq: Type.Integer({ minimum: 1 }),
  ack: Type.Integer({ minimum: 1 }),
  key: Type.Optional(Type.String({ minLength: 1, maxLength: 128 })),
  /** Who asked: a user name, or `agent` for the agents' own commands. */
  by: Type.String({ maxLength: USER_NAME_CHARS_MAX }),
  /** That user's login, which must still be good when the entry is applied; absent for agents and for callers on the unix socket. */
  login: Type.Optional(Login),
  /** For the audit; absent where no caller of the API asked. Programs before its level pass it over, as all do until then. */
  via: Type.Optional(Via),
  /** Wall clock of the agent that leads when it appends; the log's own time never goes back (reducers take the maximum). */
  at: Type.Integer({ minimum: 0 }),
  /** The record must have this version (see RegistryState.versions), 0: must not exist; else precondition_failed. */
  expect: Type.Optional(Expectation),
  /** A Command; checked when applied, so that an unknown one is noticed and not skipped. */
  command: Type.Unknown(),
});
export type Envelope = Static<typeof Envelope>;
