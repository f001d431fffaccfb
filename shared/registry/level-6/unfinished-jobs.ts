import { isRecord } from "#shared/lib/json.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** The commands that jobs of earlier levels may contain, and that level 7 lacks. */
const RETIRED_COMMANDS: ReadonlySet<unknown> = new Set(["config.apply_set"]);

/** Returns the IDs of the jobs that only the frozen rules can finish, in order. The raise to level 7 waits for them. */
export function jobsBlockingRaise(state: Readonly<RegistryState>): number[] {
  if (state.level !== 6) return [];
  return liveJobs(state)
    .filter(({ id, ops }) => {
      const stages = state.jobStages.get(String(id))?.stages ?? [];
      return [...ops, ...stages].some(({ steps }) => steps.some(needsLevel6));
    })
    .map(({ id }) => id)
    .toSorted((a, b) => a - b);
}

function needsLevel6(step: unknown): boolean {
  // The leader may be expanding this order into the steps of level 6.
  const isRelease =
    isRecord(step) && isRecord(step["order"]) && step["order"]["what"] === "run_before_release";
  return isRelease || awaitsBeforeRelease(step) || hasRetiredCommand(step);
}

export const awaitsBeforeRelease = (step: unknown): boolean =>
  isRecord(step) && step["work"] === "instances.await-exit";

function hasRetiredCommand(step: unknown): boolean {
  const { commands } = isRecord(step) ? step : {};
  return (
    Array.isArray(commands) && commands.some((one) => isRecord(one) && RETIRED_COMMANDS.has(one["type"]))
  );
}
