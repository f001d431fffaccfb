import { Type, type Static } from "typebox";

import { Health } from "#shared/model/health.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { FreeForm } from "./profile-and-policy.ts";
import { Count, Id, Timestamp } from "./shared-field-schemas.ts";

export const ReleaseCause = Type.Enum(["create", "update", "restart", "rollback"]);
export type ReleaseCause = Static<typeof ReleaseCause>;

export const ReleaseStatus = Type.Enum(
  ["rolling_out", "live", "failed", "canceled", "rolled_back", "superseded"],
  {
    description:
      "After `failed` or `canceled`, the former release stays live. A rollback has replaced one that is `rolled_back`, and any other release one that is `superseded`.",
  },
);
export type ReleaseStatus = Static<typeof ReleaseStatus>;

/** An entry in a scaling group's history. */
export const GroupRelease = Type.Object({
  /** `GROUP/NUMBER`. */
  id: Id,
  group: Id,
  /** Counts the group's releases from 1. */
  number: Count,
  /** These two are null for a release that was replaced before the history began. */
  at: Nullable(Timestamp),
  by: Nullable(Id),
  /** The action that asked for the release; null if that is not known. */
  action: Nullable(Id),
  cause: ReleaseCause,
  /** The release that was live when this one began. */
  replaces: Nullable(Count),
  /** The release that a rollback returns to. */
  restores: Type.Optional(Count),
  /** A copy, so that the history keeps no profile from being removed. */
  profile: Type.Object({ type: Type.String(), spec: FreeForm }),
  health: Nullable(Health),
  status: ReleaseStatus,
  /** When the rollout ended. */
  endedAt: Nullable(Timestamp),
  /** Set once all instances have run the release while healthy. */
  wasLive: Type.Optional(Type.Literal(true)),
  failure: Type.Optional(Type.String()),
  /** The instance that made the release fail, and its host's peer ID. The host keeps its output for a while. */
  failedInstance: Type.Optional(Type.Object({ name: Id, uuid: Id, host: Id })),
});
export type GroupRelease = Readonly<Static<typeof GroupRelease>>;
