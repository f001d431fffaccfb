import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";
import type { Report } from "#test/bench/report.ts";
import { SerfCluster } from "#test/bench/serf-cluster.ts";
import { median } from "#test/bench/statistics.ts";

/** A run fails if not every agent has detected the failure within this time. */
const DETECTION_TIMEOUT_MS = 120_000;

/** A cluster whose agents can be killed or paused, and which log the members they consider dead. */
export interface KillableCluster {
  readonly label: string;
  readonly size: number;
  /** Sends the signal to agent `n`. For SIGKILL, resolves once the process has exited. */
  kill(n: number, signal: "SIGKILL" | "SIGSTOP"): Promise<void>;
  restore(n: number): Promise<void>;
  /** Calls the listener for every output line of every agent. */
  onLine(listener: (from: number, line: string) => void): Disposable;
  /** Returns the index of the agent that the log line declares dead, or null. */
  parseDeadMember(line: string): number | null;
  /** Returns whether every agent considers all agents alive. */
  allAlive(): Promise<boolean>;
}

/**
 * Measures how long the other agents take to detect a killed or paused agent, for muster and for Serf (LAN defaults).
 */
export async function benchFailureDetection(
  report: Report,
  agents: readonly AgentProcess[],
  runs: number,
): Promise<void> {
  const size = agents.length;
  report.chapter(`failure of one of ${size} agents → detected by all others, ${runs} runs each`);
  {
    await using serf = await SerfCluster.start(size);
    await measure(report, serf, runs);
  }
  await measure(report, asKillableCluster(agents), runs);
}

async function measure(report: Report, cluster: KillableCluster, runs: number): Promise<void> {
  for (const signal of ["SIGKILL", "SIGSTOP"] as const) {
    const first: number[] = [];
    const all: number[] = [];
    for (let run = 0; run < runs; run += 1) {
      const victim = 1 + (run % (cluster.size - 1)); // Never kill agent 0, the join seed.
      const known = await measureDetection(cluster, victim, signal);
      first.push(Math.min(...known));
      all.push(Math.max(...known));
      await cluster.restore(victim);
      while (!(await cluster.allAlive())) await new Promise((resolve) => setTimeout(resolve, 200));
    }
    const what = signal === "SIGKILL" ? "kill -9" : "SIGSTOP";
    report.row(`${cluster.label}, ${what} → first detection`, median(first), "ms");
    report.row(`${cluster.label}, ${what} → detected by all`, median(all), "ms");
  }
}

/** Returns the milliseconds until each other agent logged the victim as dead. */
async function measureDetection(
  cluster: KillableCluster,
  victim: number,
  signal: "SIGKILL" | "SIGSTOP",
): Promise<number[]> {
  const known = new Map<number, number>();
  const detectedByAll = Promise.withResolvers<void>();
  const late = setTimeout(
    () => detectedByAll.reject(new Error(`${cluster.label}: a death is not known to all`)),
    DETECTION_TIMEOUT_MS,
  );
  const killedAt = performance.now();
  using _listening = cluster.onLine((from, line) => {
    if (cluster.parseDeadMember(line) !== victim || known.has(from)) return;
    known.set(from, performance.now() - killedAt);
    if (known.size === cluster.size - 1) detectedByAll.resolve();
  });
  await cluster.kill(victim, signal);
  await detectedByAll.promise.finally(() => clearTimeout(late));
  return [...known.values()];
}

function asKillableCluster(agents: readonly AgentProcess[]): KillableCluster {
  const size = agents.length;
  const numberOf = new Map(agents.map(({ name }, n) => [name, n]));
  const at = (n: number): AgentProcess => agents[n] as AgentProcess;
  return {
    label: "muster",
    size,
    kill: async (n, signal) => {
      if (signal === "SIGKILL") await at(n).stop("SIGKILL");
      else at(n).signal("SIGSTOP");
    },
    restore: async (n) => {
      at(n).signal("SIGCONT");
      if (!at(n).running) await at(n).start();
    },
    onLine: (listener) => {
      const watches = agents.map((agent, n) => agent.onLine((line) => listener(n, line)));
      return { [Symbol.dispose]: () => watches.forEach((watch) => watch[Symbol.dispose]()) };
    },
    parseDeadMember: (line) => {
      if (!line.includes("member liveness")) return null;
      const { member, liveness } = JSON.parse(line) as { member?: string; liveness?: string };
      return liveness === "dead" ? (numberOf.get(member ?? "") ?? null) : null;
    },
    allAlive: async () => {
      for (const agent of agents) {
        const { json } = await agent.get("/muster/v1/members");
        const members = (json?.members ?? []) as { liveness: string }[];
        if (members.length !== size || members.some(({ liveness }) => liveness !== "alive")) return false;
      }
      return true;
    },
  };
}
