import { isRecord } from "#shared/lib/json.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { groupNodeOf } from "./scaling-groups.ts";

// How long an instance may take from the request to stop until its host kills it. Times are in seconds.

type State = Pick<RegistryState, "instances" | "groupNodes" | "scalingGroups" | "profiles">;

/** Applies where no user has chosen a time: `group` if a scaling group stops its own instance, and else `request`. */
export const STOP_S_DEFAULT = { request: 120, group: 20 } as const;

/**
 * Returns the time that users have chosen for an instance, if any. Its group's newest `stop_timeout_s` wins over its
 * own, so that the release which raises the time does not kill the old instances early.
 */
export function stopTimeoutOf(state: State, instance: Instance): number | undefined {
  const group = state.scalingGroups.get(groupNodeOf(state, instance.uuid)?.cluster ?? "");
  return groupStopTimeoutOf(state, group, instance.stop_timeout_s ?? undefined);
}

/** Like `stopTimeoutOf`, for a group's instance whose own `stop_timeout_s` is `own`. */
export function groupStopTimeoutOf(
  { profiles }: Pick<State, "profiles">,
  group: ScalingGroup | undefined,
  own?: number,
): number | undefined {
  const { properties } = profiles.get(group?.profile ?? "")?.spec ?? {};
  // A profile may hold a number as text.
  const stated = isRecord(properties) ? Number(properties["stop_timeout_s"]) : 0;
  // A drain timeout of 0 skips the wait for requests. It does not ask for a kill without warning.
  return stated || own || group?.desiredState?.update.drain_timeout_s || undefined;
}

/** Returns the time for a stop that no request has given its own, such as that of a move. */
export function unrequestedStopTimeoutOf(state: State, instance: Instance): number {
  return stopTimeoutOf(state, instance) ?? instance.graceS;
}

/** The time from SIGTERM to SIGKILL for a run without `stop_timeout_s`. */
export const RUN_STOP_S_DEFAULT = 20;
