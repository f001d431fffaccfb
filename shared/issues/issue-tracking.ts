import { BACKOFF_MS } from "#shared/databases/ha/timing.ts";
import { HOST_ISSUE_CHARS_MAX, ISSUES_PER_HOST_MAX } from "#shared/lib/limits.ts";
import type { HostIssue, HostIssueKind } from "#shared/model/host-issues.ts";

// Decides from a series of polls when a host's issue starts and ends. Status names an outage within 15 s, and stops
// naming it within 15 s of its end.

/** How long an issue must last to be reported. Starts and failovers take less. */
const CONFIRM_MS = 4000;
/** The kinds that must last longer. Sharding is polled every 5 s, so its times end just before a poll. */
const SLOW_CONFIRM_MS: ReadonlyMap<string, number> = new Map<HostIssueKind, number>([
  ["database_needs_resync", BACKOFF_MS],
  // vshard is reconfigured only after a start or a failover has completed.
  ["sharding_unreachable", 9000],
  ["sharding_router_faulty", 9000],
  ["sharding_router_disconnected", 14_000],
  ["sharding_no_application", 14_000],
  ["sharding_not_bootstrapped", 14_000],
  ["sharding_shard_waiting", 29_000],
  // Routers take several rounds of 10 s to find all buckets and their nearest replicas.
  ["sharding_alert", 29_000],
]);
/** How long a failing instance must run to count as recovered, so that a crash loop is one issue. */
const STEADY_MS = 8000;
/** The `why` of an instance that started and then exited. Only such an instance can be in a crash loop. */
export const EXITED = "exited";
/** The states of one replica. A change from one to another continues the issue. */
const REPLICA_FAULTS = ["database_down", "database_adrift", "database_unwritable", "database_full"];

/** A host issue as found by one poll. `since` is set if its start time is known. */
export interface IssueObservation {
  readonly kind: HostIssueKind;
  readonly of: string;
  readonly why: string;
  readonly cause?: "memory" | "disk" | "election" | "clear_text";
  readonly since?: number;
}

/** An issue with the monotonic times at which it was first and last seen. */
export interface TrackedIssue {
  readonly issue: HostIssue;
  readonly firstMs: number;
  readonly lastMs: number;
  readonly isConfirmed: boolean;
}

export interface Poll {
  /** Monotonic times of the poll's start and end. */
  readonly fromMs: number;
  readonly toMs: number;
  readonly now: number;
  /** Whether the agent has just started. An outage that it finds then may be old, and is reported at once. */
  readonly isStarting: boolean;
}

export function trackIssues(
  before: readonly TrackedIssue[],
  seen: readonly IssueObservation[],
  { fromMs, toMs, now, isStarting }: Poll,
): TrackedIssue[] {
  const known = new Map(before.map((one) => [keyOf(one.issue), one]));
  const earlier = before.map(({ issue }) => issue);
  const current = withStartTimes(seen, earlier, now).map((issue): TrackedIssue => {
    const { firstMs = fromMs, isConfirmed = false } = known.get(keyOf(issue)) ?? {};
    known.delete(keyOf(issue));
    const isOld = isStarting && isOutage(issue) && issue.kind !== "database_adrift";
    const confirmMs = SLOW_CONFIRM_MS.get(issue.kind) ?? CONFIRM_MS;
    return { issue, firstMs, lastMs: toMs, isConfirmed: isConfirmed || isOld || toMs - firstMs >= confirmMs };
  });
  const lingering = known
    .values()
    .filter(
      ({ issue, lastMs }) =>
        issue.kind === "instance_failing" && issue.why === EXITED && toMs - lastMs < STEADY_MS,
    );
  return [...current, ...lingering];
}

/** Whether to poll every second, because this issue may be about to start or end. */
export function needsFastPolls({ issue, isConfirmed }: TrackedIssue): boolean {
  if (issue.kind.startsWith("sharding_")) return false;
  return !isConfirmed || isOutage(issue) || issue.kind === "database_needs_resync";
}

export function isOutage({ kind }: HostIssue): boolean {
  return REPLICA_FAULTS.includes(kind) || kind.startsWith("instance_");
}

function keyOf({ kind, of }: Pick<HostIssue, "kind" | "of">): string {
  return `${REPLICA_FAULTS.includes(kind) ? "replica" : kind} ${of}`;
}

/** Converts observations to host issues, keeping the time at which each was first seen. */
export function withStartTimes(
  seen: readonly IssueObservation[],
  before: readonly HostIssue[],
  now: number,
): HostIssue[] {
  const starts = new Map(before.map((one) => [keyOf(one), one.since]));
  return seen.slice(0, ISSUES_PER_HOST_MAX).map(({ kind, of, why, cause, since = now }) => ({
    kind,
    of,
    ...(cause && { cause }),
    // A running count of seconds is dropped, because every change is gossiped.
    why: why
      .replace(/ for \d+ s\b/, "")
      .slice(0, HOST_ISSUE_CHARS_MAX)
      .toWellFormed(),
    since: starts.get(keyOf({ kind, of })) ?? Math.round(since),
  }));
}

export function hasIssue(issues: readonly HostIssue[], kind: HostIssueKind, of: string): boolean {
  return issues.some((one) => one.kind === kind && one.of === of);
}
