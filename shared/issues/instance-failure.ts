import type { InstanceView } from "#shared/instances/status-views.ts";

import { failureCauseOf, instanceRunId } from "./local-detection.ts";
import { hostIssuesAt, type IssueContext } from "./rule-types.ts";

/** Whether an instance that should run has crashed or cannot start. A crash loop counts during its short runs too. */
export function isFailing(
  view: Pick<IssueContext, "membership">,
  { instance, host, report }: InstanceView,
): boolean {
  if (instance.wanted !== "up" || host === null || report === null) return false;
  if (report.state === "failed") return failureCauseOf(report) !== "reboot";
  const issues = hostIssuesAt(view, host.peer);
  return issues.some(({ kind, of }) => kind === "instance_failing" && of === instanceRunId(instance));
}
