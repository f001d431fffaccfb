import type { Issue } from "#shared/model/issues.ts";

import { authorityIssues, constraintIssues } from "./certificate-authority.ts";
import { clusterIssues } from "./cluster.ts";
import { databaseIssues } from "./databases.ts";
import { ISSUE_KINDS, type IssueContext } from "./rule-types.ts";
import { hostIssues } from "./hosts.ts";
import { settingsIssues } from "./settings.ts";
import { workloadIssues } from "./workloads.ts";

const RULES = [
  clusterIssues,
  hostIssues,
  authorityIssues,
  constraintIssues,
  databaseIssues,
  workloadIssues,
  settingsIssues,
];
const ORDER = Object.keys(ISSUE_KINDS);

/**
 * Returns all current issues in the order of `ISSUE_KINDS`.
 *
 * @param before The previous list. An issue without its own start time keeps the time it was first listed.
 */
export function issuesOf(context: IssueContext, before: readonly Issue[] = []): Issue[] {
  if (context.registry.cluster === null) return [];
  const listed = new Map(before.map(({ kind, subject, since_ms }) => [`${kind}/${subject}`, since_ms]));
  return RULES.flatMap((rule) => rule(context))
    .toSorted((a, b) => ORDER.indexOf(a.kind) - ORDER.indexOf(b.kind))
    .map(({ kind, subject, hosts, since, on = null, ...texts }) => ({
      kind,
      severity: ISSUE_KINDS[kind],
      subject,
      hosts: [...hosts],
      since_ms: Math.round(Math.min(context.now, since ?? listed.get(`${kind}/${subject}`) ?? context.now)),
      ...texts,
      run_on: on,
    }));
}
