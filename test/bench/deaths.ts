import type { AgentProcess } from "#test/support/agents.ts";
import type { Report } from "#test/bench/report.ts";
import { SerfCluster } from "#test/bench/serf.ts";
import { median } from "#test/bench/statistics.ts";

/** A run fails if not every agent has detected the failure within this time. */
const KNOWN_MS_MAX = 120_000;

/** A cluster whose agents can be killed or paused, and which log the members they consider dead. */
export interface Mortals {
  readonly who: string;
  readonly size: number;
  /** Sends the signal to agent `n`. For SIGKILL, resolves once the process has exited. */
  hurt(n: number, signal: "SIGKILL" | "SIGSTOP"): Promise<void>;
  mend(n: number): Promise<void>;
  /** Calls the listener for every output line of every agent. */
  onLine(listener: (from: number, line: string) => void): Disposable;
  /** Returns the index of the agent that the log line declares dead, or null. */
  deathIn(line: string): number | null;
  /** Returns whether every agent considers all agents alive. */
  whole(): Promise<boolean>;
}

/**
 * Measures how long the other agents take to detect a killed or paused agent, for muster and for Serf (LAN defaults).
 */
export async function deaths(report: Report, agents: readonly AgentProcess[], runs: number): Promise<void> {
  const size = agents.length;
  report.chapter(`death of one of ${size} agents → known to all others, ${runs} runs each`);
  {
    await using serf = await SerfCluster.start(size);
    await measure(report, serf, runs);
  }
  await measure(report, mortal(agents), runs);
}

async function measure(report: Report, mortals: Mortals, runs: number): Promise<void> {
  for (const signal of ["SIGKILL", "SIGSTOP"] as const) {
    const first: number[] = [];
    const all: number[] = [];
    for (let run = 0; run < runs; run += 1) {
      const victim = 1 + (run % (mortals.size - 1)); // Never kill agent 0, the join seed.
      const known = await death(mortals, victim, signal);
      first.push(Math.min(...known));
      all.push(Math.max(...known));
      await mortals.mend(victim);
      while (!(await mortals.whole())) await new Promise((resolve) => setTimeout(resolve, 200));
    }
    const what = signal === "SIGKILL" ? "kill -9" : "SIGSTOP";
    report.row(`${mortals.who}, ${what} → known to the first`, median(first), "ms");
    report.row(`${mortals.who}, ${what} → known to all`, median(all), "ms");
  }
}

/** Returns the milliseconds until each other agent logged the victim as dead. */
async function death(mortals: Mortals, victim: number, signal: "SIGKILL" | "SIGSTOP"): Promise<number[]> {
  const known = new Map<number, number>();
  const everybody = Promise.withResolvers<void>();
  const late = setTimeout(
    () => everybody.reject(new Error(`${mortals.who}: a death is not known to all`)),
    KNOWN_MS_MAX,
  );
  const hurtAt = performance.now();
  using _listening = mortals.onLine((from, line) => {
    if (mortals.deathIn(line) !== victim || known.has(from)) return;
    known.set(from, performance.now() - hurtAt);
    if (known.size === mortals.size - 1) everybody.resolve();
  });
  await mortals.hurt(victim, signal);
  await everybody.promise.finally(() => clearTimeout(late));
  return [...known.values()];
}

function mortal(agents: readonly AgentProcess[]): Mortals {
  const size = agents.length;
  const numberOf = new Map(agents.map(({ name }, n) => [name, n]));
  const at = (n: number): AgentProcess => agents[n] as AgentProcess;
  return {
    who: "muster",
    size,
    hurt: async (n, signal) => {
      if (signal === "SIGKILL") await at(n).stop("SIGKILL");
      else at(n).signal("SIGSTOP");
    },
    mend: async (n) => {
      at(n).signal("SIGCONT");
      if (!at(n).running) await at(n).start();
    },
    onLine: (listener) => {
      const watches = agents.map((agent, n) => agent.onLine((line) => listener(n, line)));
      return { [Symbol.dispose]: () => watches.forEach((watch) => watch[Symbol.dispose]()) };
    },
    deathIn: (line) => {
      if (!line.includes('"member liveness"')) return null;
      const { member, liveness } = JSON.parse(line) as { member?: string; liveness?: string };
      return liveness === "dead" ? (numberOf.get(member ?? "") ?? null) : null;
    },
    whole: async () => {
      for (const agent of agents) {
        const { json } = await agent.get("/muster/v1/members");
        const members = (json?.members ?? []) as { liveness: string }[];
        if (members.length !== size || members.some(({ liveness }) => liveness !== "alive")) return false;
      }
      return true;
    },
  };
}
