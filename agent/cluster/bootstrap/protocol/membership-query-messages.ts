import { Type, type Static } from "typebox";

import { ClusterId, Incarnation, LogIndex, Version } from "./field-schemas.ts";

// Membership query that a current or former member sends over the join protocol.

export const MembershipQuery = Type.Object({
  v: Version,
  ask: Type.Literal("membership"),
  cluster_id: ClusterId,
  incarnation: Incarnation,
  /** Time since the host last had evidence of a leader with quorum. Absent if it never had any. */
  led_ms_ago: Type.Optional(Type.Number({ minimum: 0 })),
});
export type MembershipQuery = Static<typeof MembershipQuery>;

/** Response to a membership query. `removed_at` is null if the host is still a member or never was one. */
export const MembershipReply = Type.Object({
  cluster_id: ClusterId,
  incarnation: Incarnation,
  removed_at: Type.Union([LogIndex, Type.Null()]),
  /** Whether the responder's cluster has a leader and is not shutting down in favor of another incarnation. */
  lives: Type.Boolean(),
  /** When and where the recovered cluster diverged. Sent only to hosts of an earlier incarnation. */
  parting: Type.Optional(
    Type.Object({
      /** Time since the cluster was recovered, or null if unknown. */
      recovered_ms_ago: Type.Union([Type.Number({ minimum: 0 }), Type.Null()]),
      /** Last index of the querying host's log that the recovered cluster shares, or null if unknown. */
      index: Type.Union([Type.Integer({ minimum: 0 }), Type.Null()]),
      /** Whether the responder has detected that the querying host's side of the split is also live. */
      knows_split: Type.Boolean(),
    }),
  ),
});
export type MembershipReply = Static<typeof MembershipReply>;
