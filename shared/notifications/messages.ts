import { ISSUE_KINDS } from "#shared/issues/rule-types.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatDuration } from "#shared/lib/human-readable-format.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { isOpen, type Notice } from "./ledger.ts";
import { criticalFirst } from "./transitions.ts";

export type Format = "slack" | "alertmanager";

/** How long Alertmanager keeps an alert firing that is not sent again. A dead cluster must not look healed. */
const ALERT_LIFETIME_MS = 6 * 3_600_000;
/** Longer than the time for which Alertmanager holds back a new alert by default. */
const TEST_ALERT_LIFETIME_MS = 120_000;
/** Keeps a whole message within Discord's limit of 2,000 characters. */
const LINES_CHARS_MAX = 1400;
const CLUSTER_NAME_CHARS_MAX = 100;
const LINES_PER_KIND_MAX = 5;
const ORDER = Object.keys(ISSUE_KINDS);
const ADVICE = "Run `muster status` to see the issue and the command that fixes it.";

export function formatOf(urlPath: string): Format {
  return /\/api\/v2\/alerts\/?$/.test(urlPath) ? "alertmanager" : "slack";
}

/** Returns the body for Slack's incoming webhooks. It has only `text`, which every compatible receiver shows. */
export function slackMessage(cluster: string, notices: readonly Notice[]): { readonly text: string } {
  const [begun, ended] = [notices.filter(isOpen).length, notices.filter((one) => !isOpen(one)).length];
  const counts = [
    ...(begun > 0 ? [`${countOf(begun)} began`] : []),
    ...(ended > 0 ? [`${countOf(ended)} ended`] : []),
  ];
  const lines = [`${titleOf(cluster)}: ${counts.join(", and ")}.`, "```", ...linesOf(notices), "```"];
  if (begun > 0) lines.push("Run `muster status` for the remedies.");
  return { text: lines.join("\n") };
}

/** Lists causes before their effects, and only a few of each kind, so that a mass failure hides no other issue. */
function linesOf(notices: readonly Notice[]): string[] {
  const sorted = notices.toSorted(
    (a, b) =>
      Number(isOpen(b)) - Number(isOpen(a)) ||
      criticalFirst(a, b) ||
      ORDER.indexOf(a.kind) - ORDER.indexOf(b.kind),
  );
  const candidates = [...Map.groupBy(sorted, (one) => `${isOpen(one)} ${one.kind}`).values()].flatMap(
    (all) => {
      const lines = all.slice(0, LINES_PER_KIND_MAX).map((one) => ({ text: lineOf(one), count: 1 }));
      const count = all.length - lines.length;
      return count === 0 ? lines : [...lines, { text: `  and ${count} more of this kind`, count }];
    },
  );
  const lines: string[] = [];
  let [chars, omitted] = [0, 0];
  for (const { text, count } of candidates) {
    chars += text.length + 1;
    if (chars <= LINES_CHARS_MAX) lines.push(text);
    else omitted += count;
  }
  return omitted === 0 ? lines : [...lines, `and ${omitted} more`];
}

function lineOf({ severity, summary, sinceMs, endedMs }: Notice): string {
  const label =
    endedMs === null ? severity.toUpperCase() : `ENDED after ${formatDuration(endedMs - sinceMs)}`;
  return `${label}: ${inert(summary)}`;
}

const countOf = (count: number): string => `${count} ${count === 1 ? "issue" : "issues"}`;
const titleOf = (cluster: string): string =>
  `Cluster \`${inert(cluster).slice(0, CLUSTER_NAME_CHARS_MAX).toWellFormed()}\``;

/**
 * Makes text safe within code formatting: it cannot end that, mention users or hide a link. Receivers disagree on
 * escapes, so the characters are replaced by similar ones.
 */
function inert(text: string): string {
  return escapeControls(text)
    .replaceAll("`", "'")
    .replaceAll("<", "‹")
    .replaceAll(">", "›")
    .replaceAll("@", "＠");
}

interface Alert {
  readonly labels: Readonly<Record<string, string>>;
  readonly annotations: Readonly<Record<string, string>>;
  readonly startsAt: string;
  readonly endsAt: string;
}

/** Returns the body for Alertmanager's `POST /api/v2/alerts`. The alerts have the names of the rules for Prometheus. */
export function alertsOf(cluster: string, notices: readonly Notice[], now: number): Alert[] {
  return notices.map(({ kind, subject, severity, summary, sinceMs, endedMs }) => ({
    labels: {
      alertname: severity === "critical" ? "MusterCriticalIssue" : "MusterIssue",
      cluster: inert(cluster),
      kind,
      severity,
      ...(subject !== "" && { subject: inert(subject) }),
    },
    // Alertmanager's templates pass labels and annotations on to chats as they are.
    annotations: { summary: inert(summary), description: ADVICE },
    startsAt: timeOf(Math.min(sinceMs, now)),
    endsAt: timeOf(endedMs ?? now + ALERT_LIFETIME_MS),
  }));
}

export function testMessage(format: Format, cluster: string, host: string, now: number): object {
  const summary = `This is a test from host \`${inert(host)}\`.`;
  if (format === "slack") return { text: `${titleOf(cluster)}: ${summary}` };
  const labels = { alertname: "MusterTest", cluster: inert(cluster), severity: "warning" };
  const times = { startsAt: timeOf(now), endsAt: timeOf(now + TEST_ALERT_LIFETIME_MS) };
  return [{ labels, annotations: { summary }, ...times }] satisfies Alert[];
}

const timeOf = (ms: number): string => isoSeconds(epochMs(ms));
