import { Type, type Static } from "typebox";

import { Base64, ClusterId, Incarnation, KEY_PARAMETERS, Lineage, Version } from "./field-schemas.ts";
import { StreamTicket } from "#agent/lib/rpc.ts";
import { SNAPSHOT_BYTES_MAX } from "#shared/lib/limits.ts";
import { USER_NAME_CHARS_MAX } from "#shared/registry/limits.ts";

// Protocol by which a recovering host downloads another agent's registry. It has three phases, and the client may
// disconnect after each: query and reply; hello, challenge, proof and head; then a pull, and the grant of a byte
// stream. The reply is public; head and grant require an administrator's password. The server may send a refusal
// instead of any response.

/** Version of the registry download protocol; increment it when a message format changes. */
export const COPY_PROTOCOL_VERSION = 1;

/** Maximum size of a compressed registry copy, with headroom because incompressible data grows slightly. */
export const PACKED_BYTES_MAX = SNAPSHOT_BYTES_MAX + 1024 * 1024;

const Count = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });

/** Client query for the server's cluster and whether it has a leader. */
export const CopyQuery = Type.Object({ v: Version, ask: Type.Literal("copy") });
export type CopyQuery = Static<typeof CopyQuery>;

/** Server reply with the cluster status that requires no authentication. */
export const CopyReply = Type.Object({
  cluster_id: ClusterId,
  incarnation: Incarnation,
  lineage: Type.Optional(Lineage),
  /** Whether the responding agent currently has a leader. */
  leader: Type.Boolean(),
  /** Whether the responding agent is itself running a recovery. */
  recovering: Type.Boolean(),
  /** Time since the responding agent last confirmed that it had every committed entry; null if it never has. */
  age_ms: Type.Union([Type.Number({ minimum: 0 }), Type.Null()]),
});
export type CopyReply = Static<typeof CopyReply>;

export const CopyHello = Type.Object({
  username: Type.String({ minLength: 1, maxLength: USER_NAME_CHARS_MAX }),
  client_nonce: Base64(64),
});
export type CopyHello = Static<typeof CopyHello>;

export const CopyChallenge = Type.Object({
  nonce: Base64(64),
  ...KEY_PARAMETERS,
  cluster_id: ClusterId,
  incarnation: Incarnation,
});
export type CopyChallenge = Static<typeof CopyChallenge>;

export const CopyProof = Type.Object({ proof: Base64(64) });

/** Server's description of its registry copy. The signature proves that it holds the user's password verifier. */
export const CopyHead = Type.Object({
  server_signature: Base64(64),
  cluster_name: Type.String({ maxLength: 64 }),
  /** Term, index and log time of the registry copy's last entry. */
  term: Count,
  index: Count,
  at_ms: Count,
});
export type CopyHead = Static<typeof CopyHead>;

export const CopyPull = Type.Object({ stream: Type.Literal(true) });

/** The size and SHA-256 (hex) of the registry state, and the stream that carries it compressed. */
export const CopyGrant = Type.Object({
  bytes: Type.Integer({ minimum: 1, maximum: SNAPSHOT_BYTES_MAX }),
  sha256: Type.String({ minLength: 64, maxLength: 64 }),
  ticket: StreamTicket,
});
export type CopyGrant = Static<typeof CopyGrant>;
