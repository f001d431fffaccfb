import { Type, type Static } from "typebox";

import { Incarnation, Peer, Version } from "./field-schemas.ts";

// Messages between members on one side of a split brain; see shared/cluster/bootstrap/split-brain.ts.

/** The other side of a split brain. Sent as a notification, or as a request to yield to it at once. */
export const SplitMessage = Type.Object({
  v: Version,
  incarnation: Incarnation,
  peer: Peer,
  parted_at: Type.Union([Type.Integer({ minimum: 0 }), Type.Null()]),
});
export type SplitMessage = Static<typeof SplitMessage>;

export const YieldResponse = Type.Object({
  backup: Type.String({ minLength: 1, maxLength: 4096 }),
  only_here: Type.Union([
    Type.Object({
      entries: Type.Integer({ minimum: 0 }),
      records: Type.Array(Type.String({ maxLength: 1024 }), { maxItems: 1000 }),
      more: Type.Integer({ minimum: 0 }),
    }),
    Type.Null(),
  ]),
});
export type YieldResponse = Static<typeof YieldResponse>;
