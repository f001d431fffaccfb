import { execFile } from "node:child_process";
import { randomInt } from "node:crypto";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { installationOf } from "#agent/databases/engines/postgres/installations.ts";
import { EtcdCluster } from "#test/bench/etcd-cluster.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";
import type { TestFleet } from "#test/support/fleet/agent-processes.ts";
import { connect, postmasterOf, queryOnce, signalAll, type Deployment } from "./deployment.ts";
import { deployWithMuster } from "./muster-deployment.ts";
import { DEFAULT_TIMING, FASTEST_TIMING, PatroniCluster } from "./patroni-cluster.ts";

const run = promisify(execFile);

/** Patroni's servers get muster's values of these. */
const PARAMETERS = [
  "shared_buffers",
  "effective_cache_size",
  "maintenance_work_mem",
  "work_mem",
  "max_wal_size",
  "wal_keep_size",
  "wal_retrieve_retry_interval",
  "max_connections",
  "synchronous_commit",
  "fsync",
];
const [SCALE, CLIENTS] = [10, 8];
const WORKLOADS = { "read and write": "tpcb-like", "read only": "select-only" };
/** Attempts to connect overlap, so that one that hangs on a silent host does not delay the next. */
const ATTEMPT_EVERY_MS = 50;
const ATTEMPT_MS_MAX = 2000;
const OUTAGE_MS_MAX = 180_000;
/** Lets a changed setting and a rejoined standby reach all members. */
const RECOVERY_MS = 2000;

interface Options {
  readonly runs: number;
  readonly seconds: number;
}

/** Compares muster's PostgreSQL with Patroni, etcd and HAProxy: the rate of pgbench, and how long writes pause. */
export async function benchBesidePatroni(report: Report, fleet: TestFleet, options: Options): Promise<void> {
  const { runs } = options;
  const muster = await deployWithMuster(fleet);
  const { url } = await muster.settle(0);
  const [{ server_version: version = "", ...parameters } = {}] = await queryOnce<Record<string, string>>(
    url,
    `SELECT ${["server_version", ...PARAMETERS].map((name) => `current_setting('${name}') AS ${name}`).join()}`,
  );
  const { directory: programs, major } = await installationOf(Number.parseInt(version, 10));
  await using etcd = await EtcdCluster.start();
  const shared = { etcdUrl: await etcd.leaderUrl(), programs, parameters };
  await using defaults = await PatroniCluster.start({ ...shared, timing: DEFAULT_TIMING });
  const patroni = (await run("patroni", ["--version"])).stdout.trim().split(" ").at(-1);

  report.chapter(
    `pgbench on PostgreSQL ${major}, scale ${SCALE}, ${CLIENTS} clients, one synchronous standby of two, beside Patroni ${patroni}; ${runs} runs`,
  );
  await measureRates(report, [muster, defaults], { ...options, pgbench: join(programs, "pgbench") });

  await using fastest = await PatroniCluster.start({ ...shared, timing: FASTEST_TIMING });
  await fill(fastest, join(programs, "pgbench"));
  const reportGaps = (label: string, gaps: readonly number[]): void => {
    report.row(`${label}, p50`, median(gaps), "ms");
    report.row(`${label}, slowest`, Math.max(...gaps), "ms");
  };
  report.chapter(`kill -9 of the postmaster → a commit through the proxy, ${runs} times each`);
  for (const one of [muster, defaults]) reportGaps(one.label, await gapsOf(one, "postmaster", runs));
  reportGaps(`${fastest.label}, restarting in place`, await gapsOf(fastest, "postmaster", runs));
  await fastest.setPrimaryStartTimeout(0);
  reportGaps(`${fastest.label}, failing over`, await gapsOf(fastest, "postmaster", runs));

  report.chapter(
    `all processes of the primary's host stop, without a TCP reset → a commit through the proxy, ${runs} times each`,
  );
  reportGaps(muster.label, await gapsOf(muster, "host", runs));
  // Both mostly wait for a key to expire, so they do not disturb each other.
  const gaps = await Promise.all([defaults, fastest].map((one) => gapsOf(one, "host", runs)));
  for (const [at, { label }] of [defaults, fastest].entries()) reportGaps(label, gaps[at] ?? []);
}

async function fill(deployment: Deployment, pgbench: string): Promise<void> {
  const { directUrl } = await deployment.settle(0);
  await run(pgbench, ["--initialize", "--init-steps=dtGvp", `--scale=${SCALE}`, directUrl]);
}

/** The runs alternate, so that a change in the machine's load affects all alike. */
async function measureRates(
  report: Report,
  deployments: readonly [Deployment, Deployment],
  { runs, seconds, pgbench }: Options & { readonly pgbench: string },
): Promise<void> {
  for (const deployment of deployments) await fill(deployment, pgbench);
  const [muster, patroni] = [await deployments[0].settle(0), await deployments[1].settle(0)];
  const urls = {
    "muster's proxy": muster.url,
    "HAProxy to Patroni": patroni.url,
    "muster, no proxy": muster.directUrl,
    "Patroni, no proxy": patroni.directUrl,
  };
  const rateOf = async (url: string, script: string, duration: number): Promise<number> => {
    const flags = [`--builtin=${script}`, `--client=${CLIENTS}`, `--time=${duration}`, "--no-vacuum"];
    return Number(/^tps = ([\d.]+)/m.exec((await run(pgbench, [...flags, url])).stdout)?.[1]);
  };
  for (const [workload, script] of Object.entries(WORKLOADS)) {
    const samples = Object.entries(urls).map(([label, url]) => ({ label, url, rates: [] as number[] }));
    // The first changes of each page are slower.
    for (const { url } of [muster, patroni]) await rateOf(url, script, seconds);
    for (let n = 0; n < runs; n += 1)
      for (const { url, rates } of samples) rates.push(await rateOf(url, script, seconds));
    for (const { label, rates } of samples)
      report.row(`${workload}, ${label}`, median(rates), "transactions/s");
    const [own = 0, other = 0] = samples.map(({ rates }) => median(rates));
    report.row(`${workload}, muster's proxy as a share of HAProxy`, (100 * own) / other, "%");
  }
}

/** Returns for how many milliseconds writes paused after each fault. */
async function gapsOf(
  deployment: Deployment,
  fault: "postmaster" | "host",
  rounds: number,
): Promise<number[]> {
  const gaps: number[] = [];
  for (let round = 0; round < rounds; round += 1) {
    const primary = await deployment.settle(round);
    await sleep(RECOVERY_MS + randomInt(deployment.loopMs));
    await untilCommit(primary.url);
    const pids = fault === "host" ? await primary.processes() : [await postmasterOf(primary)];
    const faultMs = performance.now();
    // The sockets of a stopped process stay open, so its peers notice only its silence.
    signalAll(pids, fault === "host" ? "SIGSTOP" : "SIGKILL");
    await untilCommit(primary.url);
    gaps.push(performance.now() - faultMs);
    if (fault === "postmaster") continue;
    signalAll(await primary.processes(), "SIGKILL");
    await primary.boot();
  }
  return gaps;
}

async function untilCommit(url: string): Promise<void> {
  const committed = Promise.withResolvers<void>();
  let isWriting = false;
  // Commits that wait for a standby would use up the server's connections, so only one is under way.
  const write = async (): Promise<void> => {
    using client = await connect(url, ATTEMPT_MS_MAX);
    if (isWriting) return;
    isWriting = true;
    await client.query("INSERT INTO pgbench_history (tid) VALUES (0)").finally(() => (isWriting = false));
    committed.resolve();
  };
  const attempt = (): void => void (isWriting || write().catch(() => {}));
  const timer = setInterval(attempt, ATTEMPT_EVERY_MS);
  const deadline = setTimeout(() => committed.reject(new Error("writes did not resume")), OUTAGE_MS_MAX);
  await committed.promise.finally(() => {
    clearInterval(timer);
    clearTimeout(deadline);
  });
}
