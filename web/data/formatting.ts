import type { LiveHost, LiveSnapshot } from "#shared/contract/dashboard.ts";

/** A semantic UI colour. `lead` marks the cluster leader or a database primary. */
export type Tone = "good" | "warn" | "bad" | "lead" | "quiet" | "busy";

export const UNKNOWN = "–";
/** The headline names up to this many unresponsive hosts; beyond that it shows a count. */
const NAMED_MAX = 2;

export function count(n: number, thing: string, things = `${thing}s`): string {
  return `${n.toLocaleString("en")} ${n === 1 ? thing : things}`;
}

export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

export function bytes(n: number | null | undefined): string {
  if (n === null || n === undefined) return UNKNOWN;
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, n)) / 10));
  const size = n / 1024 ** power;
  return `${Number(size.toFixed(size < 100 ? 1 : 0))} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

export function percent(share: number | null): string {
  return share === null ? UNKNOWN : `${Math.round(share * 100)}%`;
}

export function duration(ms: number): string {
  if (ms < 1000) return `${Number(ms.toFixed(ms < 10 ? 1 : 0))} ms`;
  if (ms < 60_000) return `${Number((ms / 1000).toFixed(ms < 10_000 ? 1 : 0))} s`;
  if (ms < 3_600_000) return `${Math.floor(ms / 60_000)} min`;
  return ms < 172_800_000 ? `${Math.floor(ms / 3_600_000)} h` : `${Math.floor(ms / 86_400_000)} days`;
}

export function formatList(names: readonly string[]): string {
  const shown = names.length > 5 ? [...names.slice(0, 4), `${names.length - 4} more`] : names;
  return new Intl.ListFormat("en-GB").format(shown);
}

export function hostStateOf({ liveness, out_of_service }: LiveHost): { tone: Tone; text: string } {
  if (liveness === "suspect") return { tone: "warn", text: "Not answering" };
  if (liveness === "dead") return { tone: "bad", text: "Down" };
  if (liveness === "left") return { tone: "bad", text: "Stopped" };
  if (liveness !== "alive") return { tone: "quiet", text: "Not heard from" };
  return out_of_service === null
    ? { tone: "good", text: "Up" }
    : { tone: "warn", text: capitalize(out_of_service) };
}

export function memoryUsed({ total_memory: total, free_memory: free }: LiveHost): number | null {
  return total === null || free === null ? null : 1 - free / total;
}

/** Summarizes cluster health as a headline and a plain-language description of the quorum. */
export function summarizeHealth({ hosts, voters, quorum, leader, issues, more }: LiveSnapshot) {
  const unresponsive = hosts.filter(({ liveness }) => liveness !== "alive").map(({ name }) => name);
  const reachable = voters.filter((name) => !unresponsive.includes(name)).length;
  const needed = Math.floor(voters.length / 2) + 1;
  const votes = `${reachable} of ${count(voters.length, "voter")} ${reachable === 1 ? "answers" : "answer"}`;
  const summary = (tone: Tone, title: string, text: string) => ({ tone, title, text });
  if (reachable < needed || issues.some(({ kind }) => kind === "majority_lost")) {
    const text = `${votes}, and a majority takes ${needed}. Nothing can be changed until there is one.`;
    return summary("bad", "The cluster has no majority", text);
  }
  const spare = reachable - needed;
  const margin =
    voters.length === 1
      ? "With three hosts, the cluster would survive the loss of one."
      : spare === 0
        ? "If one more is lost, nothing can be changed."
        : `The cluster survives the loss of ${spare === 1 ? "any one" : `any ${spare}`}.`;
  const hasLeader = quorum && leader !== null;
  const text = `${votes}, and ${hasLeader ? `${leader} leads` : "they are electing a leader"}. ${margin}`;
  const tone = issues.some(({ severity }) => severity === "critical") ? "bad" : "warn";
  if (unresponsive.length > NAMED_MAX) {
    const [zone, ...others] = new Set(
      hosts.flatMap((host) => (host.liveness === "alive" ? [] : [host.zone])),
    );
    const where = zone && others.length === 0 ? ` in ${zone}` : "";
    return summary(tone, `${count(unresponsive.length, "host")}${where} do not answer`, text);
  }
  if (unresponsive.length > 0)
    return summary(
      tone,
      `${formatList(unresponsive)} ${unresponsive.length === 1 ? "does" : "do"} not answer`,
      text,
    );
  const issueCount = issues.length + more;
  if (issueCount > 0)
    return summary(tone, `${count(issueCount, "thing needs", "things need")} attention`, text);
  return hasLeader ? summary("good", "All is well", text) : summary("warn", "No host leads right now", text);
}
