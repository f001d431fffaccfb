import type { Issue } from "#shared/model/issues.ts";

import { backupGapIssues, missingKeyIssues } from "./backup-gaps.ts";
import { balancerIssues } from "./balancers.ts";
import { authorityIssues, constraintIssues, renewalIssues } from "./certificate-authority.ts";
import { clusterIssues } from "./cluster.ts";
import { databaseIssues } from "./databases.ts";
import { ADVISORY_KINDS, ISSUE_KINDS, type IssueContext } from "./rule-types.ts";
import { hostIssues } from "./hosts.ts";
import { loginTokenIssues } from "./login-tokens.ts";
import { lostDataIssues } from "./lost-data.ts";
import { outdatedWorkloadIssues } from "./outdated-workloads.ts";
import { networkIssues } from "./network.ts";
import { settingsIssues } from "./settings.ts";
import { shardingIssues } from "./sharding.ts";
import { databaseDefaultIssues } from "./database-defaults.ts";
import { siteCertificateIssues } from "./site-certificates.ts";
import { unboundedDataIssues } from "./unbounded-data.ts";
import { uncoveredDataIssues } from "./uncovered-data.ts";
import { taskIssues } from "./tasks.ts";
import { volumeIssues } from "./volumes.ts";
import { workloadIssues } from "./workloads.ts";
import { heldWorkloadIssues } from "./held-workloads.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";
import { sharedNameIssues, stagedTopologyIssues } from "./staged-topology.ts";
import { databaseHostIssues } from "./database-hosts.ts";

const RULES = [
  clusterIssues,
  hostIssues,
  authorityIssues,
  renewalIssues,
  constraintIssues,
  loginTokenIssues,
  lostDataIssues,
  heldWorkloadIssues,
  databaseIssues,
  databaseHostIssues,
  databaseDefaultIssues,
  sharedNameIssues,
  stagedTopologyIssues,
  shardingIssues,
  volumeIssues,
  workloadIssues,
  taskIssues,
  siteCertificateIssues,
  balancerIssues,
  settingsIssues,
  outdatedWorkloadIssues,
  networkIssues,
  backupGapIssues,
  missingKeyIssues,
  uncoveredDataIssues,
  unboundedDataIssues,
];
/** The issues about what a rehearsal leaves undone on purpose. */
const NOT_IN_REHEARSALS = /backup|backed_up|^site_certificate_/;
const ORDER = Object.keys(ISSUE_KINDS);
const byKind = (a: Pick<Issue, "kind">, b: Pick<Issue, "kind">) =>
  ORDER.indexOf(a.kind) - ORDER.indexOf(b.kind);

/**
 * Returns all current issues in the order of `ISSUE_KINDS`.
 *
 * @param before The previous list. An issue without its own start time keeps the time it was first listed.
 */
export function issuesOf(context: IssueContext, before: readonly Issue[] = []): Issue[] {
  if (context.registry.cluster === null) return [];
  const listed = new Map(before.map(({ kind, subject, since_ms }) => [`${kind}/${subject}`, since_ms]));
  return RULES.flatMap((rule) => rule(context))
    .filter(({ kind }) => !isRehearsal(context.registry) || !NOT_IN_REHEARSALS.test(kind))
    .toSorted(byKind)
    .map(({ kind, subject, hosts, since, on = null, ...texts }) => ({
      kind,
      severity: ISSUE_KINDS[kind],
      ...(ADVISORY_KINDS.has(kind) && { advisory: true as const }),
      subject,
      hosts: [...hosts],
      since_ms: Math.round(Math.min(context.now, since ?? listed.get(`${kind}/${subject}`) ?? context.now)),
      ...texts,
      run_on: on,
    }));
}

/** A recovery has several steps, and this much time may pass between the hosts' reports of them. */
const RECOVERY_GAP_MS = 3000;
const WORKLOAD_OUTAGE = /^(?:database|elastic|instance)_/;

/** The workload outages that were listed lately, by subject, with the monotonic time of their last detection. */
export type RecentOutages = Map<string, { readonly issue: Issue; readonly atMs: number }>;

/** Keeps a workload's outage listed until it has been gone for a moment, so that a recovery does not flicker. Updates `recent`. */
export function withRecentOutages(issues: readonly Issue[], recent: RecentOutages, nowMs: number): Issue[] {
  const outages = issues.filter(
    ({ kind, severity }) => severity === "critical" && WORKLOAD_OUTAGE.test(kind),
  );
  for (const { subject } of outages) recent.delete(subject);
  for (const [subject, { atMs }] of recent) if (nowMs - atMs >= RECOVERY_GAP_MS) recent.delete(subject);
  const ended = [...recent.values()].map(({ issue: { action: _action, ...issue } }) => ({
    ...issue,
    meaning: "This was so a moment ago, and may have just ended.",
    remedy: "Check again:",
    command: "muster status",
    run_on: null,
  }));
  for (const issue of outages) recent.set(issue.subject, { issue, atMs: nowMs });
  return [...issues, ...ended].toSorted(byKind);
}
