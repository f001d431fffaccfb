import { Type, type Static } from "typebox";

import { Timestamp, Id } from "./shared-field-schemas.ts";

/**
 * Stored form of a token's secret: its SCRAM keys (RFC 5802 §3) in base64, which reveal neither the secret nor a proof.
 * The secret is long and random, so no slow hash is needed.
 */
export const TokenKeys = Type.Object({
  stored_key: Type.String({ maxLength: 128 }),
  server_key: Type.String({ maxLength: 128 }),
});
export type TokenKeys = Static<typeof TokenKeys>;

/** A token that permits one host to join the cluster. */
export const JoinToken = Type.Object({
  id: Id,
  keys: TokenKeys,
  note: Type.String(),
  createdBy: Type.String(),
  createdAt: Timestamp,
  /** When the join token expires, in log time. */
  expiresAt: Timestamp,
  /** The peer that used the token, and when; null if unused. That peer may reuse it, as after an aborted join. */
  usedBy: Type.Union([Id, Type.Null()]),
  usedAt: Type.Union([Timestamp, Type.Null()]),
});
export type JoinToken = Readonly<Static<typeof JoinToken>>;
