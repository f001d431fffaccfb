import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { comparedBuilds, type ComparisonOptions } from "#test/bench/compared-builds.ts";
import { EtcdCluster } from "#test/bench/etcd-cluster.ts";
import { systemdUnitEnv } from "#test/bench/fleet-setup.ts";
import { Inspector } from "#test/bench/inspector.ts";
import { runLoad } from "#test/bench/load-generator.ts";
import { MinimalCluster } from "#test/bench/minimal-cluster.ts";
import { cpuSeconds } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { median, percentile } from "#test/bench/statistics.ts";
import { BODY, startVoters, VALUE, type WriteTarget } from "#test/bench/write-target.ts";
import { TestFleet } from "#test/support/fleet/agent-processes.ts";

const MANY_CLIENTS = 64;
/** By then, an idle agent has freed what only its startup needed. */
const SETTLE_MS = 35_000;
/**
 * Rounds before the warm figures, equal for all products; the first one is reported as cold. They are repeated for each
 * number of clients, because V8 optimizes for the current load.
 */
const WARM_UP_ROUNDS = 4;

type Products = ReadonlyMap<string, () => Promise<WriteTarget>>;

/**
 * Measures the latency, throughput and CPU time of writes. The products take turns under equal conditions: three voters,
 * fsync, loopback, the same disk and the same load generator.
 */
export async function benchCommits(
  report: Report,
  { runs, seconds, commits }: ComparisonOptions,
): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const products = await startProducts(stack, commits);
  await sleep(SETTLE_MS);
  for (const clients of [1, MANY_CLIENTS]) {
    const rounds = new Map<string, Round[]>();
    for (let round = 0; round < WARM_UP_ROUNDS + runs; round += 1) {
      for (const [name, target] of products)
        rounds.set(name, [...(rounds.get(name) ?? []), await measure(await target(), clients, seconds)]);
    }
    const load = `three voters, one record overwritten by ${clients === 1 ? "1 client" : `${clients} clients`}`;
    report.chapter(`${load}, cold: the first ${seconds} s`);
    for (const [name, all] of rounds) reportRounds(report, name, all.slice(0, 1));
    report.chapter(`${load}, warm: ${runs} runs of ${seconds} s, interleaved`);
    for (const [name, all] of rounds) reportRounds(report, name, all.slice(WARM_UP_ROUNDS));
  }
  report.chapter(
    `the leader's heap allocations at ${MANY_CLIENTS} clients, which hardly depend on the machine`,
  );
  for (const [name, target] of products) {
    const { agent, request } = await target();
    if (agent === undefined) continue;
    using inspector = await Inspector.attach(agent);
    const { result, bytes } = await inspector.countAllocations(() =>
      runLoad(request, MANY_CLIENTS, 2 * seconds),
    );
    report.row(name, bytes / result.latencies.length, "bytes per write");
  }
}

async function startProducts(stack: AsyncDisposableStack, commits: readonly string[]): Promise<Products> {
  const products = new Map<string, () => Promise<WriteTarget>>();
  for (const [name, { dir, main }] of await comparedBuilds(stack, commits)) {
    const fleet = stack.use(await TestFleet.create({ main, env: systemdUnitEnv(join(dir, "compiled")) }));
    products.set(name, await startVoters(fleet));
  }
  for (const secured of [false, true]) {
    const etcd = stack.use(await EtcdCluster.start({ secured }));
    products.set(secured ? "etcd with TLS and login" : "etcd", async () => ({
      request: await etcd.put("bench", VALUE),
      pids: await etcd.pidsFromLeader(),
    }));
  }
  const minimal = stack.use(await MinimalCluster.start());
  products.set("minimal Node.js server", async () => ({
    request: minimal.writeRequest(BODY),
    pids: minimal.pids,
  }));
  return products;
}

/** The figures of one round, keyed by the suffix of their label and their unit. */
type Round = readonly (readonly [suffix: string, value: number, unit: string])[];

async function measure({ request, pids }: WriteTarget, clients: number, seconds: number): Promise<Round> {
  const before = pids.map(cpuSeconds);
  const { latencies, perSecond } = await runLoad(request, clients, seconds);
  const [leader = NaN, ...followers] = pids.map(
    (pid, at) => ((cpuSeconds(pid) - (before[at] ?? 0)) * 1e6) / latencies.length,
  );
  return [
    [", p50", median(latencies), "ms"],
    [", p99", percentile(latencies, 0.99), "ms"],
    ["", perSecond, "writes/s"],
    ["", leader, "µs of leader CPU per write"],
    ["", Math.max(...followers), "µs of follower CPU per write"],
  ];
}

function reportRounds(report: Report, name: string, rounds: readonly Round[]): void {
  for (const [at, [suffix, , unit]] of (rounds[0] ?? []).entries())
    report.row(name + suffix, median(rounds.map((round) => round[at]?.[1] ?? NaN)), unit);
}
