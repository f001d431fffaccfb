import type { Issue } from "#shared/model/issues.ts";

/** How long status may take to name an outage, and to stop naming it. */
const STATUS_DELAY_MS = 15_000;
/** A probe that has not succeeded for this long has not "worked all along". */
const GAP_MS_MAX = 1500;
/** A client may need this long to notice that an outage has ended: one timeout and a new connection. */
const RETRY_MS = 2000;
/** An agent is checked once it has responded for this long, since a new or thawed one has yet to hear its peers. */
const WARM_UP_MS = 5000;

/** The times at which one client's requests to a subject succeeded, in order. */
export interface Probe {
  /** A database or an application. Null for a probe of a host, which status names by other rules. */
  readonly subject: string | null;
  readonly successesMs: readonly number[];
}

/** One agent's response to a request for its issues. */
export interface StatusSample {
  readonly agent: string;
  readonly fromMs: number;
  readonly toMs: number;
  readonly issues: readonly Pick<Issue, "kind" | "severity" | "subject" | "summary">[];
}

export interface StatusVerdict {
  /** Samples that missed an outage, or showed a critical issue while everything worked. */
  readonly wrong: readonly { readonly atMs: number; readonly text: string }[];
  /** How many samples had to name an outage, by subject, and how many had to be free of critical issues. */
  readonly outages: ReadonlyMap<string, number>;
  readonly calm: number;
}

/** Checks status by what the probes experienced since `startMs`. */
export function checkStatus(
  probes: readonly Probe[],
  samples: readonly StatusSample[],
  startMs: number,
): StatusVerdict {
  const wrong: { atMs: number; text: string }[] = [];
  const outages = new Map<string, number>();
  let calm = 0;
  const bySubject = Map.groupBy(probes, ({ subject }) => subject);
  for (const { agent, fromMs, toMs, issues } of warmSamples(samples)) {
    const sinceMs = fromMs - STATUS_DELAY_MS;
    if (sinceMs < startMs) continue;
    const during = ({ successesMs }: Probe, untilMs = toMs) =>
      successesMs.filter((ms) => ms >= sinceMs && ms <= untilMs);
    const critical = issues.filter(({ severity }) => severity === "critical");
    const listed = critical.map(({ summary }) => summary).join("; ") || "nothing critical";
    for (const [subject, own] of bySubject) {
      if (subject === null || own.some((probe) => during(probe, toMs + RETRY_MS).length > 0)) continue;
      outages.set(subject, (outages.get(subject) ?? 0) + 1);
      if (!critical.some((issue) => issue.subject.split(" ")[0] === subject))
        wrong.push({ atMs: toMs, text: `${subject} is failing, but ${agent} lists: ${listed}` });
    }
    // Status may name a fault before any probe has missed it, so each must also have succeeded afterwards.
    const hasWorked = (probe: Probe): boolean => {
      const timesMs = during(probe, toMs + GAP_MS_MAX);
      return isGapless([sinceMs, ...timesMs]) && timesMs.some((ms) => ms >= toMs);
    };
    if (!probes.every(hasWorked)) continue;
    calm += 1;
    if (critical.length > 0) wrong.push({ atMs: toMs, text: `all works, but ${agent} lists: ${listed}` });
  }
  return { wrong, outages, calm };
}

function isGapless(timesMs: readonly number[]): boolean {
  return timesMs.every((ms, i) => ms - (timesMs[i - 1] ?? ms) <= GAP_MS_MAX);
}

function warmSamples(samples: readonly StatusSample[]): StatusSample[] {
  const runs = new Map<string, { readonly firstMs: number; readonly lastMs: number }>();
  return samples.filter(({ agent, toMs }) => {
    const run = runs.get(agent);
    const firstMs = run !== undefined && toMs - run.lastMs <= GAP_MS_MAX ? run.firstMs : toMs;
    runs.set(agent, { firstMs, lastMs: toMs });
    return toMs - firstMs >= WARM_UP_MS;
  });
}
