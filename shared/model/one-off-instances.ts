import { Type, type Static } from "typebox";

// A one-off instance runs the command of a `Run`, at most once.

/** The time limit for a standalone instance's `before_release`. A scaling group has its `timeout_s`. */
export const BEFORE_RELEASE_TIMEOUT_S = 3600;
/** How long a one-off instance waits for the databases and addresses that it uses. */
export const REFERENCES_MS_MAX = 300_000;
/** How long a host may fail to start the command, as it does while the cluster has no leader. */
export const START_FAILURE_MS_MAX = 30_000;

const Named = { id: Type.String({ maxLength: 256 }), name: Type.String({ maxLength: 256 }) };

/** The scaling group or standalone instance whose `before_release` runs. A new one does not exist until that succeeds. */
export const ReleaseOwner = Type.Object({
  kind: Type.Literal("release"),
  workload: Type.Enum(["group", "instance"]),
  ...Named,
});
export type ReleaseOwner = Readonly<Static<typeof ReleaseOwner>>;

/** What a run is for: a task, a user's command in a scaling group, or a workload's release. */
export const RunOwner = Type.Union([
  Type.Object({ kind: Type.Enum(["task", "group"]), ...Named }),
  ReleaseOwner,
]);
export type RunOwner = Readonly<Static<typeof RunOwner>>;
