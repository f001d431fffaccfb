import { Gauge, type Metric } from "prom-client";

import type { Issues } from "#agent/ports/issues-and-diagnostics.ts";
import { ADVISORY_KINDS, ISSUE_KINDS } from "#shared/issues/rule-types.ts";

/** Exports one series per issue kind, even when it is 0, regardless of the number of hosts. Advisory kinds match no rule for warnings. */
export function issueMetrics(issues: Issues): readonly Metric[] {
  return [
    new Gauge({
      name: "muster_issues",
      help: "What is wrong in the cluster, as this agent knows it; muster status tells what to do.",
      labelNames: ["kind", "severity"],
      registers: [],
      collect() {
        const found = Map.groupBy(issues.list(), ({ kind }) => kind);
        for (const [kind, severity] of Object.entries(ISSUE_KINDS))
          this.set(
            { kind, severity: ADVISORY_KINDS.has(kind) ? "advisory" : severity },
            found.get(kind)?.length ?? 0,
          );
      },
    }),
  ];
}
