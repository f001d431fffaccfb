import { bytes, table } from "#agent/cli/output/format-table.ts";
import type { ShardingStatus } from "#shared/contract/databases.ts";
import type { HostRow, Issue, IssueList } from "#shared/contract/issues-and-diagnostics.ts";
import { severityWord } from "#shared/contract/status-words.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatDuration } from "#shared/lib/human-readable-format.ts";

/** Limits on listed issues, hosts and shards, so that the status output fits on one screen. */
const ISSUES_PER_KIND_MAX = 3;
const HOSTS_SHOWN_MAX = 12;
const SHARDS_SHOWN_MAX = 8;
const INDENT = 13;
/** An issue's label is the first word of its kind, except for these. Scripts may match labels at the start of a line. */
const KIND_LABELS: Readonly<Record<string, string>> = {
  clock: "CLOCKS",
  backup: "BACKUPS",
  database: "DATABASES",
  authority: "CA",
  elastic: "SCALING",
  majority: "QUORUM",
};

/** Formats each issue with its cause first and the suggested command last, on its own line for copying. */
export function issuesText({ issues, more, now_ms }: IssueList, { all = false } = {}): string {
  if (issues.length === 0) return "Nothing is wrong.";
  const critical = issues.filter(({ severity }) => severity === "critical").length;
  const count = issues.length + more;
  const parts = [...Map.groupBy(issues, ({ kind }) => kind).values()].flatMap((sameKind) => {
    const shown = all ? sameKind : sameKind.slice(0, ISSUES_PER_KIND_MAX);
    const rest = sameKind.length - shown.length;
    const others =
      rest === 0 ? [] : [`${" ".repeat(INDENT)}and ${rest} more of this kind; run \`muster status --all\``];
    return [...shown.map((issue) => issueText(issue, now_ms)), ...others];
  });
  const total = `${count === 1 ? "1 issue" : `${count} issues`}, ${critical || "none"} critical`;
  return [...parts, count === 1 ? "" : `${total}; start with the first.`]
    .filter((part) => part !== "")
    .join("\n\n");
}

function issueText(issue: Issue, nowMs: number): string {
  const { kind, since_ms, summary, meaning, remedy, command, run_on: host } = issue;
  const [first = ""] = kind.split("_");
  const word = Object.hasOwn(KIND_LABELS, first) ? (KIND_LABELS[first] ?? "") : first.toUpperCase();
  const age = nowMs - since_ms < 1000 ? "just detected" : `for ${formatDuration(nowMs - since_ms)}`;
  const lines = [summary, `${severityWord(issue)}, ${age}. ${meaning}`, remedy].flatMap(wrapLines);
  const commandLine = `${host === null ? "" : `on ${host} `}$ ${command}`;
  return [...lines, escapeControls(commandLine)]
    .map((line, i) => (i === 0 ? `${escapeControls(word)} ` : "").padEnd(INDENT) + line)
    .join("\n");
}

/** Wraps text to the terminal width. Piped output is not wrapped. */
function wrapLines(text: string): string[] {
  const width = process.stdout.isTTY ? process.stdout.columns - INDENT - 1 : 0;
  const safe = escapeControls(text);
  if (width < 20) return [safe];
  return [...safe.matchAll(new RegExp(`\\S.{0,${width - 1}}(?= |$)|\\S+`, "g"))].map(([line]) => line);
}

/** Formats the host table. If it must be truncated, voters and hosts with issues take priority. */
export function hostsText(hosts: readonly HostRow[], issues: readonly Issue[], { all = false } = {}): string {
  const named = new Set(issues.flatMap((issue) => issue.hosts));
  const rankOf = ({ name, role }: HostRow): number =>
    role === "leader" || role === "voter" ? 0 : named.has(name) ? 1 : 2;
  const shown = new Set(
    all ? hosts : hosts.toSorted((a, b) => rankOf(a) - rankOf(b)).slice(0, HOSTS_SHOWN_MAX),
  );
  const rows = hosts
    .filter((host) => shown.has(host))
    .map((host) => [
      host.name,
      host.role,
      formatHostState(host),
      String(host.cores ?? "-"),
      bytes(host.total_memory),
      host.disk_used === null ? "-" : `${Math.round(host.disk_used * 100)}%`,
      host.software_version,
      formatClockOffset(host.clock_offset_ms),
      String(host.lag ?? "-"),
      String(host.databases.length),
      String(host.instances.length),
    ]);
  const head = [
    "NAME",
    "ROLE",
    "STATE",
    "CPUS",
    "MEMORY",
    "DISK",
    "VERSION",
    "CLOCK",
    "LAG",
    "DBS",
    "INSTANCES",
  ];
  const rest = hosts.length - shown.size;
  return table(head, rows) + (rest === 0 ? "" : `\nand ${rest} more; run \`muster status --all\``);
}

/** Formats the buckets per shard as one line. */
export function bucketsText({ bucket_count, shards }: ShardingStatus, { all = false } = {}): string {
  const shown = all ? shards : shards.slice(0, SHARDS_SHOWN_MAX);
  const counts = shown.map(
    ({ name, buckets, target }) =>
      `${buckets?.active ?? "?"} on ${name}${buckets?.active === target ? "" : ` (target ${target})`}`,
  );
  const moving = shards.reduce((sum, { buckets }) => sum + (buckets?.sending ?? 0), 0);
  const rest = shards.length - shown.length;
  const parts = [
    `${bucket_count} buckets: ${counts.join(", ") || "no shards"}`,
    ...(moving === 0 ? [] : [`${moving} moving`]),
    ...(rest === 0 ? [] : [`\`muster sharding\` lists all ${shards.length} shards`]),
  ];
  return escapeControls(parts.join("; "));
}

export function formatHostState({ liveness, failed_since_ms: failed, out_of_service: out }: HostRow): string {
  return [failed === null ? liveness : "failed", ...(out === null ? [] : [out])].join(",");
}

export function formatClockOffset(offsetMs: number | null): string {
  if (offsetMs === null) return "-";
  const amount =
    Math.abs(offsetMs) < 1000 ? `${Math.round(Math.abs(offsetMs))} ms` : formatDuration(offsetMs);
  return amount === "0 ms" ? amount : `${offsetMs > 0 ? "+" : "-"}${amount}`;
}
