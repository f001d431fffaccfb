import { Type } from "typebox";

import { HOST_ADDRESSES_MAX } from "#shared/lib/limits.ts";

// Field schemas shared by the messages of the bootstrap protocols.

/** Returns a schema for base64 data that decodes to at most `bytes` bytes. */
export const Base64 = (bytes: number) =>
  Type.String({ minLength: 1, maxLength: Math.ceil(bytes / 3) * 4, pattern: "^[A-Za-z0-9+/]+={0,2}$" });

export const Version = Type.Integer({ minimum: 1 });
export const ClusterId = Type.String({ minLength: 1, maxLength: 128 });
export const Incarnation = Type.Integer({ minimum: 1 });
/** Identifies the recovery that created a cluster incarnation; see `ClusterIdentity.lineage`. */
export const Lineage = Type.String({ minLength: 1, maxLength: 128 });
export const Uid = Type.Integer({ minimum: 1 });
export const LogIndex = Type.Integer({ minimum: 1 });
export const Peer = Type.String({ minLength: 1, maxLength: 128 });
export const MeshAddrs = Type.Array(Type.String({ minLength: 1, maxLength: 256 }), {
  maxItems: HOST_ADDRESSES_MAX,
});

/** What SCRAM's client needs to derive the key from its password: see ScramChallenge. */
export const KEY_PARAMETERS = {
  salt: Base64(96),
  n: Type.Integer({ minimum: 1 }),
  r: Type.Integer({ minimum: 1 }),
  p: Type.Integer({ minimum: 1 }),
};
