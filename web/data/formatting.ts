import type { LiveHost, LiveSnapshot } from "#shared/contract/dashboard.ts";
import { formatBytes, formatDuration } from "#shared/lib/human-readable-format.ts";

/** A semantic UI colour. `lead` marks the cluster leader or a database primary. */
export type Tone = "good" | "warn" | "bad" | "lead" | "quiet" | "busy";

export const UNKNOWN = "–";
/** The headline names up to this many unresponsive hosts; beyond that it shows a count. */
const NAMED_MAX = 2;

export function count(n: number, thing: string, things = `${thing}s`): string {
  return `${n.toLocaleString("en")} ${n === 1 ? thing : things}`;
}

/** Leaves a leading name, such as `web-1` or `log.level`, as it is. */
export function capitalize(text: string): string {
  return /^[a-z-]*(?:\d|[._]\w)/.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1);
}

export function bytes(n: number | null | undefined): string {
  return n === null || n === undefined ? UNKNOWN : formatBytes(n).replace(".0 ", " ");
}

export function percent(share: number | null): string {
  return share === null ? UNKNOWN : `${Math.round(share * 100)}%`;
}

/** Like `formatDuration`, but shows round trips and other times below a second in milliseconds. */
export function duration(ms: number): string {
  return ms < 1000 ? `${Number(ms.toFixed(ms < 10 ? 1 : 0))} ms` : formatDuration(ms);
}

export function formatList(names: readonly string[]): string {
  const shown = names.length > 5 ? [...names.slice(0, 4), `${names.length - 4} more`] : names;
  return new Intl.ListFormat("en-GB").format(shown);
}

export function hostStateOf({ liveness, out_of_service }: LiveHost): { tone: Tone; text: string } {
  if (liveness === "suspect") return { tone: "warn", text: "Not responding" };
  if (liveness === "dead") return { tone: "bad", text: "Down" };
  if (liveness === "left") return { tone: "bad", text: "Stopped" };
  if (liveness !== "alive") return { tone: "quiet", text: "Unknown" };
  return out_of_service === null
    ? { tone: "good", text: "Up" }
    : { tone: "warn", text: capitalize(out_of_service) };
}

export function memoryUsed({ total_memory: total, free_memory: free }: LiveHost): number | null {
  return total === null || free === null ? null : 1 - free / total;
}

/** Summarizes cluster health as a headline and a plain-language description of the quorum. */
export function summarizeHealth({ hosts, voters, quorum, leader, issues, more }: LiveSnapshot) {
  const silent = hosts.filter(({ liveness }) => liveness !== "alive").map(({ name }) => name);
  const reachable = voters.filter((name) => !silent.includes(name)).length;
  const needed = Math.floor(voters.length / 2) + 1;
  const votes = `${reachable} of ${count(voters.length, "voter")} ${reachable === 1 ? "is" : "are"} reachable`;
  const summary = (tone: Tone, title: string, text: string) => ({ tone, title, text });
  if (reachable < needed || issues.some(({ kind }) => kind === "majority_lost")) {
    const text = `${votes}, and a quorum requires ${needed}. The cluster accepts no changes until quorum is restored.`;
    return summary("bad", "The cluster has no quorum", text);
  }
  const spare = reachable - needed;
  const margin =
    voters.length === 1
      ? "With three hosts in service, the cluster would survive the loss of one."
      : spare === 0
        ? "If one more voter fails, the cluster loses quorum."
        : `The cluster survives the loss of ${spare === 1 ? "any one voter" : `any ${spare} voters`}.`;
  const hasLeader = quorum && leader !== null;
  const text = `${votes}, and ${hasLeader ? `${leader} is the leader` : "a leader election is in progress"}. ${margin}`;
  const tone = issues.some(({ severity }) => severity === "critical") ? "bad" : "warn";
  if (silent.length > NAMED_MAX) {
    const [zone, ...others] = new Set(
      hosts.flatMap((host) => (host.liveness === "alive" ? [] : [host.zone])),
    );
    const where = zone && others.length === 0 ? ` in ${zone}` : "";
    return summary(tone, `${count(silent.length, "host")}${where} are not responding`, text);
  }
  if (silent.length > 0)
    return summary(tone, `${formatList(silent)} ${silent.length === 1 ? "is" : "are"} not responding`, text);
  const issueCount = issues.filter(({ advisory }) => !advisory).length + more;
  if (issueCount > 0)
    return summary(tone, `${count(issueCount, "issue needs", "issues need")} attention`, text);
  return hasLeader
    ? summary("good", "The cluster is healthy", text)
    : summary("warn", "The cluster has no leader", text);
}
