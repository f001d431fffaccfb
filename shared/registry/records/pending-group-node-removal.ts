import { Type, type Static } from "typebox";

import { Id } from "./shared-field-schemas.ts";

/** A group node whose removal waits for confirmation or a timeout (Senlin: lifecycle hook). */
export const PendingNodeRemoval = Type.Object({
  /** The ID sent in the deletion hook's notification and used to confirm the group node's removal. */
  id: Id,
  node: Id,
  /** The node's name when the removal began. */
  name: Type.String(),
  cluster: Id,
  /** The cluster action that removes the node. */
  action: Id,
  /** Whether the node is deleted rather than only detached from the cluster. */
  destroys: Type.Boolean(),
  /** True until the group node's removal is confirmed. */
  waits: Type.Boolean(),
});
export type PendingNodeRemoval = Readonly<Static<typeof PendingNodeRemoval>>;
