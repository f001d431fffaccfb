import { Type, type Static } from "typebox";

import {
  Base64,
  ClusterId,
  Incarnation,
  KEY_PARAMETERS,
  Lineage,
  LogIndex,
  MeshAddrs,
  Peer,
  Uid,
  Version,
} from "./field-schemas.ts";
import { MEMBERS_MAX } from "#shared/lib/limits.ts";
import { USER_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import { NewMember } from "#shared/registry/records/member.ts";

// Join protocol between a joining host and its sponsor (the admitting member): hello, challenge, proof, acceptance,
// result. The sponsor may send a refusal instead of any response. Passwords, tokens and keys are never sent, only
// proofs of possession.

/** Join protocol version; increment it when a message format changes. Servers refuse all other versions. */
export const JOIN_PROTOCOL_VERSION = 2;

/** Longest certificate chain in PEM, in characters: it shares one frame with the rest of the hello. */
export const CHAIN_CHARS_MAX = 32 * 1024;

/** Milliseconds since the epoch, by the sender's clock when it sent the message. */
const WallClockMs = Type.Integer({ minimum: 0 });

export const JoinAuthMethod = Type.Union([
  Type.Object({
    by: Type.Literal("password"),
    username: Type.String({ minLength: 1, maxLength: USER_NAME_CHARS_MAX }),
  }),
  Type.Object({ by: Type.Literal("token"), id: Type.String({ minLength: 1, maxLength: 64 }) }),
  Type.Object({
    by: Type.Literal("certificate"),
    chain: Type.String({ minLength: 1, maxLength: CHAIN_CHARS_MAX }),
  }),
]);
export type JoinAuthMethod = Static<typeof JoinAuthMethod>;

/** The joiner's first message: its identity, authentication method and requirements for the cluster. */
export const JoinHello = Type.Object({
  v: Type.Literal(JOIN_PROTOCOL_VERSION),
  means: JoinAuthMethod,
  client_nonce: Base64(64),
  clock_ms: WallClockMs,
  member: NewMember,
  /** Dry run: the admitting member runs all join checks but commits nothing. */
  rehearse: Type.Optional(Type.Literal(true)),
  /** The member uid that the joiner requests: its former one, or that of the failed member it replaces. */
  want_uid: Type.Optional(Uid),
  override_rack_id: Type.Optional(Type.Boolean()),
  /** The cluster name that the joining host requires. */
  cluster_name: Type.Optional(Type.String({ minLength: 1, maxLength: 65 })),
  /** The minimum software version that the joining host requires of every member. */
  required_version: Type.Optional(Type.String({ minLength: 1, maxLength: 64 })),
});
export type JoinHello = Static<typeof JoinHello>;

/** Matches a hello of any protocol version, so that an unsupported version can be refused with a reason. */
export const AnyVersion = Type.Object({ v: Version, ask: Type.Optional(Type.Never()) });

export const JoinChallenge = Type.Object({
  nonce: Base64(64),
  cluster_id: ClusterId,
  incarnation: Incarnation,
});
export type JoinChallenge = Static<typeof JoinChallenge>;

export const PasswordChallenge = Type.Object({ ...JoinChallenge.properties, ...KEY_PARAMETERS });
export type PasswordChallenge = Static<typeof PasswordChallenge>;

/** The joiner's proof (sized for an RSA signature) and its clock reading when the challenge arrived. */
export const JoinProof = Type.Object({ proof: Base64(1024), clock_ms: WallClockMs });

/**
 * Confirms that the joiner's proof is valid. The signature proves that the server holds the password verifier or token
 * keys; it is absent in a certificate join.
 */
export const JoinAcceptance = Type.Object({
  accepted: Type.Literal(true),
  server_signature: Type.Optional(Base64(64)),
});
export type JoinAcceptance = Static<typeof JoinAcceptance>;

/** Final message of a successful join: the host is now a member. */
export const JoinResult = Type.Object({
  uid: Uid,
  cluster_name: Type.String({ maxLength: 64 }),
  lineage: Type.Optional(Lineage),
  /** Members to pull the registry from; not necessarily all. */
  contacts: Type.Array(Type.Object({ peer: Peer, mesh_addrs: MeshAddrs }), {
    minItems: 1,
    maxItems: MEMBERS_MAX,
  }),
  /** Log index of the command that made the host a member. */
  join_index: LogIndex,
});
export type JoinResult = Static<typeof JoinResult>;

/** Final message of a successful dry run: the host would be admitted. */
export const JoinDryRunResult = Type.Object({ rehearsed: Type.Literal(true) });
export type JoinDryRunResult = Static<typeof JoinDryRunResult>;
