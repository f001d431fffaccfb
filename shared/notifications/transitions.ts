import { backoffMs } from "#shared/lib/backoff.ts";
import type { Issue } from "#shared/model/issues.ts";
import { isOpen, keyOf, NOTICES_MAX, withChanges, type Ledger, type Notice } from "./ledger.ts";

// Decides from a series of listings when an issue begins and ends for the webhook.

/** How long an issue must have been listed to begin. An agent's restart and a failover take less. */
const BEGIN_MS = { critical: 30_000, warning: 120_000 } as const;
/** How long an issue must have been absent to end. This quadruples each time that it comes back within `FLAP_MS`. */
const END_MS = 60_000;
const FLAP_MS = 3_600_000;
/** How often an unchanged ledger is marked as current. */
const TOUCH_MS = 3_600_000;
/** Further issues of a kind share one notice. */
const ISSUES_PER_KIND_MAX = 300;
const TEXT_CHARS_MAX = 250;

/** What a host without a quorum can know. Its other issues may be effects of its stale view. */
const KINDS_WITHOUT_QUORUM: ReadonlySet<string> = new Set(["split", "majority_lost", "halted", "disk_full"]);
export const needsNoQuorum = ({ kind }: Pick<Issue, "kind">): boolean => KINDS_WITHOUT_QUORUM.has(kind);

type Listed = Pick<Issue, "kind" | "subject" | "severity" | "summary" | "since_ms">;

/** What one host has seen of an issue. */
interface Sighting {
  readonly issue: Listed;
  /** For how long it was listed in total, so that an issue that flickers begins too. */
  readonly listedMs: number;
  /** Monotonic time of the last listing that had it. */
  readonly lastMs: number;
}

export interface Watch {
  /** Monotonic time of the last listing. */
  readonly atMs: number;
  readonly sightings: ReadonlyMap<string, Sighting>;
}

export const NOTHING_SEEN: Watch = { atMs: -Infinity, sightings: new Map() };

interface Listing {
  readonly issues: readonly Issue[];
  readonly atMs: number;
  readonly isStale: boolean;
}

/** Adds a listing to what a host has seen. */
export function observe(before: Watch, ledger: Ledger, { issues, atMs, isStale }: Listing): Watch {
  const open = new Set(ledger.notices.filter(isOpen).map(keyOf));
  const sightings = new Map(
    [...before.sightings].filter(([key, { lastMs }]) => atMs - lastMs < END_MS || open.has(key)),
  );
  const relevant = issues.filter((one) => isForWebhook(one) && (!isStale || needsNoQuorum(one)));
  for (const issue of bounded(relevant, open)) {
    const key = keyOf(issue);
    const last = before.sightings.get(key);
    const isRecent = last !== undefined && atMs - last.lastMs < END_MS;
    const listedMs = isRecent ? last.listedMs + atMs - before.atMs : 0;
    sightings.set(key, { issue, listedMs, lastMs: atMs });
  }
  return { atMs, sightings };
}

/** The webhook could learn of its own failure only when that is over. */
function isForWebhook({ advisory, kind, subject }: Issue): boolean {
  return !advisory && !(kind === "notification_failed" && subject === "webhook");
}

function bounded(issues: readonly Issue[], open: ReadonlySet<string>): Listed[] {
  const listed = issues.map(({ kind, subject, severity, summary, since_ms }) => ({
    kind,
    subject: shortened(subject),
    severity,
    summary: shortened(summary),
    since_ms,
  }));
  return [...Map.groupBy(listed, ({ kind }) => kind).values()].flatMap((all) => {
    const sorted = all.toSorted((a, b) => Number(open.has(keyOf(b))) - Number(open.has(keyOf(a))));
    const [next, ...rest] = sorted.splice(ISSUES_PER_KIND_MAX);
    if (next === undefined) return sorted;
    const summary = shortened(`${rest.length + 1} more of kind ${next.kind}, such as: ${next.summary}`);
    return [...sorted, { ...next, subject: "*", summary }];
  });
}

function shortened(text: string): string {
  return (text.length > TEXT_CHARS_MAX ? `${text.slice(0, TEXT_CHARS_MAX - 1)}…` : text).toWellFormed();
}

interface Sender {
  readonly now: number;
  /** Monotonic time since which this host has led with a quorum. Null without one: then nothing ends. */
  readonly leadsSinceMs: number | null;
  readonly includesWarnings: boolean;
}

/** Returns the ledger with the issues that have begun or ended, or the same ledger if nothing has changed. */
export function recordTransitions(ledger: Ledger, watch: Watch, sender: Sender): Ledger {
  const changes = [...beginnings(ledger, watch, sender), ...ends(ledger, watch, sender)];
  const needsTouch = ledger.notices.length > 0 && sender.now - ledger.atMs >= TOUCH_MS;
  return changes.length > 0 || needsTouch ? withChanges(ledger, changes, sender.now) : ledger;
}

type Change = Omit<Notice, "changedMs">;

function beginnings({ notices }: Ledger, { sightings, atMs }: Watch, sender: Sender): Change[] {
  const known = new Map(notices.map((one) => [keyOf(one), one]));
  const begun = [...sightings].flatMap(([key, { issue, listedMs, lastMs }]): Change[] => {
    const { since_ms: sinceMs, ...texts } = issue;
    const former = known.get(key);
    if (former?.endedMs === null || lastMs < atMs || listedMs < BEGIN_MS[issue.severity]) return [];
    if (issue.severity === "warning" && !sender.includesWarnings) return [];
    const isFlapping = former !== undefined && sender.now - former.changedMs < FLAP_MS;
    const recurrences = isFlapping ? former.recurrences + 1 : 0;
    return [{ ...texts, sinceMs, endedMs: null, recurrences, sentTo: null }];
  });
  const room = NOTICES_MAX - notices.filter(isOpen).length;
  return begun.toSorted(criticalFirst).slice(0, room);
}

function ends({ notices }: Ledger, { sightings, atMs }: Watch, { now, leadsSinceMs }: Sender): Change[] {
  if (leadsSinceMs === null) return [];
  // A host that is down no longer reports its own issues, whose subjects are `HOST` or `HOST:DISK`.
  const isUnknown = ({ subject }: Notice) =>
    sightings.get(keyOf({ kind: "host_down", subject: subject.replace(/:.*/s, "") }))?.lastMs === atMs;
  return notices.filter(isOpen).flatMap((notice) => {
    const lastMs = sightings.get(keyOf(notice))?.lastMs ?? leadsSinceMs;
    const absentMs = atMs - Math.max(lastMs, leadsSinceMs);
    if (absentMs < backoffMs(2 * notice.recurrences, END_MS, FLAP_MS) || isUnknown(notice)) return [];
    const endedMs = Math.max(notice.sinceMs, Math.round(now - (atMs - lastMs)));
    return [{ ...notice, endedMs, sentTo: null }];
  });
}

export function criticalFirst(a: Pick<Notice, "severity">, b: Pick<Notice, "severity">): number {
  return Number(b.severity === "critical") - Number(a.severity === "critical");
}
