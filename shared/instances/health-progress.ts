import type { InstanceHealth } from "#shared/model/instance-reports.ts";

/** The results of one process's health check so far. */
export interface HealthProgress {
  readonly state: InstanceHealth["state"];
  /** How many checks in a row have failed. */
  readonly failures: number;
}

export const UNCHECKED: HealthProgress = { state: "starting", failures: 0 };

/** Applies one result. `isOverdue` says that the time for the first pass is over. */
export function afterCheck(
  { state, failures }: HealthProgress,
  {
    hasPassed,
    fall,
    isOverdue,
  }: { readonly hasPassed: boolean; readonly fall: number; readonly isOverdue: boolean },
): HealthProgress {
  if (hasPassed) return { state: "passing", failures: 0 };
  const hasFailed = state === "starting" ? isOverdue : failures + 1 >= fall;
  return { state: hasFailed ? "failing" : state, failures: failures + 1 };
}
