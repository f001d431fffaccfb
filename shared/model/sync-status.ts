import { Type, type Static } from "typebox";

import { Nullable } from "./nullable.ts";

/** A replica's load or full sync, as the API shows it. */
export const SyncStatus = Type.Object({
  /** `waiting`: between two attempts. `persisting`: Redis writes its first append-only file. */
  phase: Type.Enum(["waiting", "paused", "receiving", "loading", "persisting"]),
  /** The progress of the phase. Null if the engine does not report it. */
  bytes: Nullable(Type.Number()),
  total_bytes: Nullable(Type.Number()),
  /** How often the sync has started over, and why. */
  restarts: Type.Integer(),
  restart_reason: Nullable(Type.String()),
  /** The phase and its progress in words. */
  summary: Type.String(),
});
export type SyncStatus = Static<typeof SyncStatus>;
