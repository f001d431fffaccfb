import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import { endingOf } from "#shared/tasks/run-steps.ts";

/** At rules level 6, a `before_release` has no run for the leader to end. Its host applies the same rule to each report. */
export function watchWithoutRun(
  {
    registry,
    clock,
    self,
  }: { readonly registry: Pick<Registry, "state">; readonly clock: Clock; readonly self: string },
  uuid: string,
  timeoutS: number,
) {
  let seen: { readonly state: string | undefined; readonly sinceMs: number } | undefined;
  return (report: InstanceReport | undefined) => {
    const nowMs = clock.monotonicMs();
    if (seen === undefined || seen.state !== report?.state) seen = { state: report?.state, sinceMs: nowMs };
    const inReportMs = nowMs - seen.sinceMs;
    const progress = { report, inReportMs, runningMs: seen.state === "up" ? inReportMs : null, timeoutS };
    const instance = registry.state.instances.get(uuid);
    return endingOf(registry.state, instance?.host === self ? instance : undefined, progress);
  };
}
