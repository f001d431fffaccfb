import { Type, type Static } from "typebox";

import { MEMBERS_MAX } from "#shared/lib/limits.ts";

import { BUCKETS } from "./table-bucket-hashes.ts";

/** Maximum gossip updates piggybacked on one message; about 2 KiB. */
export const UPDATES_PER_MESSAGE = 16;

const Peer = Type.String({ minLength: 1, maxLength: 128 });
/** SWIM incarnation number, capped well below the point where incrementing it loses precision. */
const Incarnation = Type.Integer({ minimum: 0, maximum: 2 ** 52 });
/** Sequence number that matches an ack to its ping. Chosen by the sender and opaque to others. */
const Seq = Type.Integer({ minimum: 0, maximum: 2 ** 52 });

/** Hash of a gossiped table or of one of its buckets. */
export const Fingerprint = Type.Integer({ minimum: 0, maximum: 2 ** 32 - 1 });
export const Fingerprints = Type.Array(Fingerprint, { minItems: BUCKETS, maxItems: BUCKETS });
export const BucketNumbers = Type.Array(Type.Integer({ minimum: 0, maximum: BUCKETS - 1 }), {
  maxItems: BUCKETS,
});

const GossipUpdate = Type.Union([
  Type.Object({ peer: Peer, status: Type.Enum(["alive", "dead", "left"]), incarnation: Incarnation }),
  /** `by` is the suspecting member. Independent suspicions are counted, so each is gossiped. */
  Type.Object({ peer: Peer, status: Type.Literal("suspect"), incarnation: Incarnation, by: Peer }),
]);
export type GossipUpdate = Static<typeof GossipUpdate>;

const common = {
  incarnation: Incarnation,
  rumours: Type.Optional(Type.Array(GossipUpdate, { maxItems: UPDATES_PER_MESSAGE + 1 })),
};

export const SwimMessage = Type.Union([
  /** Direct probe. `table` is the hash of the sender's member table. */
  Type.Object({ type: Type.Literal("ping"), seq: Seq, table: Fingerprint, ...common }),
  /** Requests an indirect probe of `target`. */
  Type.Object({ type: Type.Literal("ping_req"), seq: Seq, target: Peer, ...common }),
  Type.Object({ type: Type.Literal("ack"), seq: Seq, ...common }),
  /** Reports that the target of an indirect probe did not respond. Source: Lifeguard, section IV-A. */
  Type.Object({ type: Type.Literal("nack"), seq: Seq, ...common }),
  Type.Object({ type: Type.Literal("gossip"), ...common }),
  /** Starts a member table sync by sending the sender's bucket hashes. */
  Type.Object({ type: Type.Literal("compare"), table: Fingerprints, ...common }),
  /** The sender's member table entries in these buckets. The reply has no buckets, only newer entries. */
  Type.Object({
    type: Type.Literal("sync"),
    buckets: BucketNumbers,
    members: Type.Array(GossipUpdate, { maxItems: MEMBERS_MAX }),
    ...common,
  }),
]);
export type SwimMessage = Static<typeof SwimMessage>;

export type SwimBody = SwimMessage extends infer M
  ? M extends SwimMessage
    ? Omit<M, "incarnation" | "rumours">
    : never
  : never;
