import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";

/** What one incarnation of the cluster has in the backup store. */
const StoredIncarnation = Type.Object({
  /** The end of its backups' IDs. */
  tag: Type.String(),
  /** `current`: this cluster. `ancestor`: one that it was recovered from. `other`: any other, such as a drill. */
  relation: Type.Enum(["current", "ancestor", "other"]),
  /** Its number, if it has a registry backup. Separate recoveries can have the same. */
  incarnation: Nullable(Type.Integer()),
  backups: Type.Integer(),
  bytes: Type.Number(),
  newest_at_ms: Type.Number(),
  /** How many of the backups a deletion would remove. The others are those that this cluster relies on. */
  removable: Type.Integer(),
});

export const StoredIncarnationList = Type.Object({
  /** The path or URL of the responding host's backup store. */
  location: Type.String(),
  incarnations: Type.Array(StoredIncarnation),
});
export type StoredIncarnationList = Static<typeof StoredIncarnationList>;
