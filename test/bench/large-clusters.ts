import { setTimeout as sleep } from "node:timers/promises";

import { systemdUnitEnv, startAgents } from "#test/bench/fleet-setup.ts";
import { cpuSeconds } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { SerfCluster } from "#test/bench/serf-cluster.ts";
import { run } from "#test/faults/netns/run-command.ts";
import { cleanUpOnExit } from "#test/faults/netns/cleanup.ts";
import { Network } from "#test/faults/netns/network.ts";
import { netnsSkipReason } from "#test/faults/netns/requirements.ts";
import { TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { Bundle } from "#test/support/fleet/agent-bundle.ts";

const JOINS_AT_ONCE = 20;
/** Time for the activity caused by joins to subside. */
const SETTLE_MS = 10_000;
const SAMPLE_S = 15;
const CONVERGENCE_TIMEOUT_MS = 120_000;

/** Agents of one product, numbered from 0. */
interface BenchCluster extends AsyncDisposable {
  readonly label: string;
  readonly pids: readonly number[];
  /** Joins agent `n` to the cluster of agent 0. Must be called for agent 0 first. */
  join(n: number): Promise<void>;
  /** Kills agent `n` and waits for it to exit. */
  kill(n: number, signal: "SIGKILL"): Promise<void>;
  /** Restarts a killed agent. */
  restore(n: number): Promise<void>;
  /** Returns whether every agent considers all agents alive. */
  allAlive(): Promise<boolean>;
}

/**
 * Compares muster and Serf at several cluster sizes: joins, idle cost, recovery from a cluster-wide power failure, and
 * the restart of one agent.
 */
export async function benchLargeClusters(report: Report, sizes: readonly number[]): Promise<void> {
  report.chapter(`many agents on one machine; ${JOINS_AT_ONCE} join at a time`);
  const reason = netnsSkipReason();
  if (reason !== null) return console.log(`  left out: ${reason}`);
  cleanUpOnExit();
  await using bundle = await Bundle.make();
  for (const size of sizes) {
    // Use a separate network namespace so that other traffic on this machine is not counted.
    await using network = new Network();
    await network.start();
    await network.addHost(1);
    const launcher = network.onHost(1);
    {
      await using serf = new SerfCluster(size, launcher);
      await measure(report, serf, size, launcher);
    }
    await using muster = await MusterCluster.start(size, bundle, launcher);
    await measure(report, muster, size, launcher);
  }
}

async function measure(
  report: Report,
  cluster: BenchCluster,
  size: number,
  launcher: readonly string[],
): Promise<void> {
  const row = (value: number, unit: string): void =>
    report.row(`${cluster.label}, ${size} agents`, value, unit);
  const [first = 0, ...others] = Array.from({ length: size }, (_, n) => n);
  const all = [first, ...others];

  await cluster.join(first);
  let began = performance.now();
  const waiting = [...others];
  const joinNext = async (): Promise<void> => {
    for (let n = waiting.shift(); n !== undefined; n = waiting.shift()) await cluster.join(n);
  };
  await Promise.all(Array.from({ length: JOINS_AT_ONCE }, joinNext));
  row(await secondsUntilAllAlive(cluster, began), "s to join");

  await sleep(SETTLE_MS);
  const [cpu, sent] = [cpuOf(cluster), (await trafficOf(launcher)).sent];
  await sleep(SAMPLE_S * 1000);
  row(((cpuOf(cluster) - cpu) / SAMPLE_S / size) * 100, "% of a core, idle");
  row(((await trafficOf(launcher)).sent - sent) / SAMPLE_S / size, "bytes/s, idle");

  await Promise.all(all.map((n) => cluster.kill(n, "SIGKILL")));
  const { opened } = await trafficOf(launcher);
  began = performance.now();
  await Promise.all(all.map((n) => cluster.restore(n)));
  row(await secondsUntilAllAlive(cluster, began), "s after a power outage");
  row(cpuOf(cluster) / size, "s of CPU per agent until then");
  const now = await trafficOf(launcher);
  row(now.opened - opened, "connections opened during recovery");
  row(now.open, "open afterwards");

  const last = size - 1;
  await cluster.kill(last, "SIGKILL");
  began = performance.now();
  await cluster.restore(last);
  row(await secondsUntilAllAlive(cluster, began), "s after one restart");
}

async function secondsUntilAllAlive(cluster: BenchCluster, began: number): Promise<number> {
  while (!(await cluster.allAlive())) {
    if (performance.now() - began > CONVERGENCE_TIMEOUT_MS) return Number.NaN;
    await sleep(50);
  }
  return (performance.now() - began) / 1000;
}

function cpuOf({ pids }: BenchCluster): number {
  return pids.reduce((sum, pid) => sum + cpuSeconds(pid), 0);
}

/** Header bytes per packet, excluding the link layer: IPv4 + UDP, and IPv4 + TCP with timestamps. */
const [UDP_HEADERS, TCP_HEADERS] = [28, 52];

/** Returns a test host's loopback counters: TCP connections opened and still open, and payload bytes. */
async function trafficOf(
  launcher: readonly string[],
): Promise<{ opened: number; open: number; sent: number }> {
  const [program, ...args] = [...launcher, "cat", "/proc/net/snmp", "/proc/net/netstat"];
  const lines = (await run(program, ...args)).split("\n").map((line) => line.split(" "));
  const count = (group: string, name: string): number => {
    const [names = [], values = []] = lines.filter(([first]) => first === `${group}:`);
    return Number(values[names.indexOf(name)]);
  };
  const headers = TCP_HEADERS * count("Tcp", "OutSegs") + UDP_HEADERS * count("Udp", "OutDatagrams");
  return {
    opened: count("Tcp", "PassiveOpens"),
    // Both ends of each connection are on this host, so the kernel counts it twice.
    open: count("Tcp", "CurrEstab") / 2,
    sent: count("IpExt", "OutOctets") - headers,
  };
}

/** Muster agents controlled over their Unix sockets, which need no password and add no TCP connections to the count. */
class MusterCluster implements BenchCluster {
  readonly label = "muster";
  readonly #fleet: TestFleet;
  /** Index of the agent to poll next: the last one that did not list all members as alive. */
  #nextToPoll = 0;

  private constructor(fleet: TestFleet) {
    this.#fleet = fleet;
  }

  static async start(
    size: number,
    { main, compiled }: Bundle,
    launcher: readonly string[],
  ): Promise<MusterCluster> {
    const fleet = await TestFleet.create({ main, env: systemdUnitEnv(compiled), launcher });
    await startAgents(fleet, size);
    return new MusterCluster(fleet);
  }

  get pids(): readonly number[] {
    return this.#fleet.agents.map(({ pid }) => pid);
  }

  async join(n: number): Promise<void> {
    const agent = this.#at(n);
    const { status, text } = await (n === 0 ? agent.create() : agent.join([this.#at(0)]));
    if (status !== 200) throw new Error(`${agent.name}: ${text}`);
    // Long-poll, because busy polling would take most of the joining agents' CPU time.
    for (let state = "initiated"; state !== "completed";) {
      const { json } = await agent.call(`/v1/bootstrap?wait=15s&state=${state}`);
      state = String(json?.bootstrap_status?.state);
      if (state === "error") throw new Error(`${agent.name}: ${JSON.stringify(json)}`);
    }
  }

  async kill(n: number): Promise<void> {
    this.#nextToPoll = n;
    await this.#at(n).stop("SIGKILL");
  }

  restore(n: number): Promise<void> {
    return this.#at(n).launch();
  }

  async allAlive(): Promise<boolean> {
    const { length } = this.#fleet.agents;
    for (let healthy = 0; healthy < length; healthy += 1) {
      const response = await this.#at(this.#nextToPoll)
        .call("/muster/v1/members")
        .catch(() => null);
      const members = (response?.json?.members ?? []) as { liveness: string }[];
      if (members.length !== length || members.some(({ liveness }) => liveness !== "alive")) return false;
      this.#nextToPoll = (this.#nextToPoll + 1) % length;
    }
    return true;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#fleet[Symbol.asyncDispose]();
  }

  #at(n: number): AgentProcess {
    return this.#fleet.agents[n] as AgentProcess;
  }
}
