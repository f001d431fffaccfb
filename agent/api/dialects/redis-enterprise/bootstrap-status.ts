import { Type, type Static } from "typebox";

import type {
  BootstrapAction,
  BootstrapFailure,
  BootstrapState,
  BootstrapStepRecord,
  FailedRecovery,
} from "#shared/cluster/bootstrap/state-machine.ts";
import { isoSeconds, type EpochMs } from "#shared/lib/time.ts";

/** Bootstrap state names, from the "Response" table of Redis Enterprise's bootstrap API reference. */
export const STATE_NAMES = [
  "idle",
  "initiated",
  "creating_cluster",
  "recovering_cluster",
  "joining_cluster",
  "error",
  "completed",
] as const;
type StateName = (typeof STATE_NAMES)[number];

const Step = Type.Object({
  name: Type.String(),
  state: Type.Enum(["running", "done", "failed"]),
  start_time: Type.String(),
  end_time: Type.Optional(Type.String()),
});

/** The `bootstrap_status` object. Times are UTC in whole seconds: `2014-08-29T11:19:49Z`. */
export const BootstrapStatus = Type.Object({
  state: Type.Enum([...STATE_NAMES]),
  /** Muster extension: why a former member is `idle`, or what remains unresolved despite `completed`. */
  reason: Type.Optional(Type.String()),
  start_time: Type.Optional(Type.String()),
  end_time: Type.Optional(Type.String()),
  error_code: Type.Optional(Type.String()),
  error_details: Type.Optional(Type.Object({ message: Type.String() }, { additionalProperties: true })),
  /** Muster extension: the steps of the bootstrap attempt, in start order. */
  steps: Type.Optional(Type.Array(Step)),
});
export type BootstrapStatus = Static<typeof BootstrapStatus>;

/**
 * How long a failed recovery stays visible to polling clients if the cluster has a leader again. Without a leader it
 * stays until the next attempt.
 */
const RECOVERY_ERROR_TTL_MS = 3_600_000;

export interface StatusContext {
  readonly now: EpochMs;
  readonly leaderKnown: boolean;
  readonly steps: readonly BootstrapStepRecord[];
}

const RUNNING_STATE_NAMES = {
  create_cluster: "creating_cluster",
  join_cluster: "joining_cluster",
  recover_cluster: "recovering_cluster",
} as const satisfies Record<BootstrapAction, StateName>;

/** Returns the API's bootstrap state name. A failed recovery shows as `error`, though the host stays a member. */
export function stateNameOf(
  state: BootstrapState,
  context: Pick<StatusContext, "now" | "leaderKnown">,
): StateName {
  if (state.name === "running") return RUNNING_STATE_NAMES[state.action];
  return failedRecovery(state, context) === null ? state.name : "error";
}

export function toStatus(state: BootstrapState, context: StatusContext): BootstrapStatus {
  const base = { state: stateNameOf(state, context) };
  const steps = context.steps.length === 0 ? {} : { steps: context.steps.map(toStep) };
  const recovery = failedRecovery(state, context);
  if (recovery !== null) return { ...base, ...times(recovery), ...toError(recovery.failure), ...steps };
  switch (state.name) {
    case "idle":
      return { ...base, ...(state.reason === undefined ? {} : { reason: state.reason }), ...steps };
    case "initiated":
    case "running":
      return { ...base, start_time: isoSeconds(state.startedAt), ...steps };
    case "completed":
      return {
        ...base,
        ...(state.doubt === undefined ? {} : { reason: state.doubt }),
        ...times(state),
        ...steps,
      };
    case "error":
      return { ...base, ...times(state), ...toError(state.failure), ...steps };
  }
}

/** Formats a bootstrap failure with the details listed in the reference's "Error codes" table. */
export function toError({ code, details }: BootstrapFailure) {
  return { error_code: code, error_details: { ...details } };
}

function failedRecovery(
  state: BootstrapState,
  { now, leaderKnown }: Pick<StatusContext, "now" | "leaderKnown">,
): FailedRecovery | null {
  if (state.name !== "completed" || state.recovery === undefined) return null;
  return !leaderKnown || now - state.recovery.endedAt < RECOVERY_ERROR_TTL_MS ? state.recovery : null;
}

function times({ startedAt, endedAt }: { readonly startedAt: EpochMs; readonly endedAt: EpochMs }) {
  return { start_time: isoSeconds(startedAt), end_time: isoSeconds(endedAt) };
}

function toStep({ name, state, start, end }: BootstrapStepRecord) {
  return {
    name,
    state,
    start_time: isoSeconds(start),
    ...(end === null ? {} : { end_time: isoSeconds(end) }),
  };
}
