import { Type, type Static } from "typebox";

import { USER_NAME_CHARS_MAX } from "./limits.ts";
import { Via } from "#shared/registry/records/audit.ts";
import { Peer } from "#shared/registry/records/shared-field-schemas.ts";
import { Login } from "#shared/registry/records/user.ts";
import { TOPICS, type Topic } from "./tables.ts";

/** A compare-and-set precondition on one record, or on a whole topic if `id` is empty. */
export const Expectation = Type.Object({
  topic: Type.Unsafe<Topic>(Type.Enum([...TOPICS])),
  id: Type.String({ maxLength: 256 }),
  version: Type.Integer({ minimum: 0 }),
});
export type Expectation = Static<typeof Expectation>;

/**
 * Payload of a `command` log entry. `origin`, `session`, `seq` and `ack` deduplicate an agent's retried proposals
 * (client sessions, Raft dissertation §6.3): `session` is the agent's start count, `seq` numbers its commands, and all
 * commands below `ack` are acknowledged. `key` is the caller's Idempotency-Key, if any.
 */
export const Envelope = Type.Object({
  /** Envelope version. 2 if `expect` is set. */
  v: Type.Union([Type.Literal(1), Type.Literal(2)]),
  origin: Peer,
  session: Type.Integer({ minimum: 1 }),
  seq: Type.Integer({ minimum: 1 }),
  ack: Type.Integer({ minimum: 1 }),
  key: Type.Optional(Type.String({ minLength: 1, maxLength: 128 })),
  /** The requesting user's name, or `agent` for internal commands. */
  by: Type.String({ maxLength: USER_NAME_CHARS_MAX }),
  /** The user's login, which must still be valid at apply time. Absent for agents and unix socket callers. */
  login: Type.Optional(Login),
  /** Audit details; absent unless an API client sent the command. */
  via: Type.Optional(Via),
  /** The leader's wall clock at append time. Reducers take the maximum, so log time never goes back. */
  at: Type.Integer({ minimum: 0 }),
  /**
   * Required record version (see `RegistryState.versions`), or 0 if it must not exist. A mismatch fails with
   * `precondition_failed`.
   */
  expect: Type.Optional(Expectation),
  /** The `Command`. Validated when applied, so that an unknown type is detected rather than skipped. */
  command: Type.Unknown(),
});
export type Envelope = Static<typeof Envelope>;
