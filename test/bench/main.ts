import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { parseArgs } from "node:util";

import { TestFleet } from "#test/support/fleet/agent-processes.ts";
import { Bundle } from "#test/support/fleet/agent-bundle.ts";
import { benchBusyHost } from "#test/bench/busy-host.ts";
import { benchCpuContention } from "#test/bench/cpu-contention.ts";
import { benchRedisClientFailover } from "#test/bench/redis-client-failover.ts";
import { benchCommits } from "#test/bench/commit-latency.ts";
import { benchFailureDetection } from "#test/bench/failure-detection.ts";
import { benchLeaderFailover } from "#test/bench/leader-failover.ts";
import { benchDatabaseFailover } from "#test/bench/database-failover.ts";
import { benchSyncedWrites } from "#test/bench/synced-writes.ts";
import { benchRedisProxy } from "#test/bench/redis-proxy.ts";
import { benchBootstrap } from "#test/bench/cluster-bootstrap.ts";
import { benchGanetiApi } from "#test/bench/ganeti-api.ts";
import { benchIdleUsage } from "#test/bench/idle-resource-usage.ts";
import { systemdUnitEnv, formLargeCluster } from "#test/bench/fleet-setup.ts";
import { benchReplicationInProcess } from "#test/bench/replication-in-process.ts";
import { benchJobs } from "#test/bench/job-throughput.ts";
import { benchInstanceMemory } from "#test/bench/instance-memory.ts";
import { benchLargeClusters } from "#test/bench/large-clusters.ts";
import { benchLargeDatabase } from "#test/bench/large-databases/steps.ts";
import { benchVms } from "#test/bench/vm-migration.ts";
import { benchReads } from "#test/bench/read-throughput.ts";
import { benchLargeRegistry } from "#test/bench/large-registry.ts";
import { machine, Report } from "#test/bench/report.ts";
import { benchSenlinApi } from "#test/bench/senlin-api.ts";
import { benchStartup } from "#test/bench/agent-startup.ts";
import { benchReplicationLatency } from "#test/bench/replication-latency.ts";
import { benchReplicationVirtualTime } from "#test/bench/replication-virtual-time.ts";
import { benchSettings } from "#test/bench/settings-propagation.ts";
import { benchWriteLayers } from "#test/bench/write-layers.ts";
import { benchIdleDatabases } from "#test/bench/idle-databases.ts";
import { benchConfigurationSize } from "#test/bench/configuration-size.ts";
import { benchContainerStart } from "#test/bench/container-start.ts";
import { benchPackagedPrograms } from "#test/bench/packaged-programs.ts";
import { benchEventLoopBlocks } from "#test/bench/event-loop-blocks.ts";
import { benchTransfers } from "#test/bench/transfer-rate.ts";
import { benchLoadBalancer } from "#test/bench/load-balancer.ts";
import { benchBesidePatroni } from "#test/bench/postgres/beside-patroni.ts";
import { benchSafeFailover } from "#test/bench/safe-failover.ts";
import { benchWorkloadNetwork } from "#test/bench/workload-network.ts";
import { benchSoak } from "#test/bench/soak/soak.ts";
import { benchMajorUpgrade } from "#test/bench/postgres/major-upgrade.ts";
import { benchVolumes } from "./volumes.ts";

// `npm run bench`: benchmarks bundled agents as processes on loopback against etcd and Serf, without assertions.
// Regenerates docs/reference/results/bench.md in about 90 minutes. `npm run bench -- --only commit,many` runs only the named
// parts, and `--list` lists them. `--against` adds the agents of other commits to `start`, `commit` and `reads`.
// `--redis-mb` and `--tarantool-mb` size `large-redis` and `large-tarantool`. `programs`, `containers`, `volumes` and `network`
// install the package, or the one that MUSTER_TEST_DEB names, on hosts with systemd; they need root and what .ci/setup installs.
// So does `soak`, which takes two hours, runs only if it is named, and fails if something keeps growing.

const { values } = parseArgs({
  options: {
    only: { type: "string" },
    against: { type: "string" },
    list: { type: "boolean", default: false },
    help: { type: "boolean", default: false },
    runs: { type: "string", default: "3" },
    rounds: { type: "string", default: "7" },
    seconds: { type: "string", default: "2" },
    minutes: { type: "string", default: "1" },
    "soak-minutes": { type: "string", default: "120" },
    sizes: { type: "string", default: "10,30,60" },
    "redis-mb": { type: "string", default: "2048" },
    "tarantool-mb": { type: "string", default: "500" },
    "write-mb-per-s": { type: "string", default: "5" },
  },
});
const runs = Number(values.runs);
const seconds = Number(values.seconds);
const comparison = { runs, seconds, commits: values.against?.split(",") ?? [] };
const report = new Report();

async function withFleet(
  measure: (fleet: TestFleet) => Promise<void>,
  launcher?: readonly string[],
): Promise<void> {
  await using bundle = await Bundle.make();
  const env = systemdUnitEnv(bundle.compiled);
  await using fleet = await TestFleet.create({ main: bundle.main, env, ...(launcher && { launcher }) });
  await measure(fleet);
}

const CHAPTERS: Readonly<Record<string, () => Promise<void>>> = {
  disk: () => benchSyncedWrites(report, runs),
  start: () => benchStartup(report, comparison),
  formation: async () => {
    await benchBootstrap(report, runs, withFleet);
  },
  commit: () => benchCommits(report, comparison),
  layers: () => withFleet((fleet) => benchWriteLayers(report, fleet, runs * seconds)),
  jobs: () => withFleet((fleet) => benchJobs(report, fleet, runs, seconds)),
  ganeti: () => withFleet((fleet) => benchGanetiApi(report, fleet, runs, Math.ceil(seconds / 2))),
  instances: () => withFleet((fleet) => benchInstanceMemory(report, fleet)),
  programs: () => benchPackagedPrograms(report),
  network: () => benchWorkloadNetwork(report),
  containers: () => benchContainerStart(report),
  volumes: () => benchVolumes(report, runs),
  machines: () => withFleet((fleet) => benchVms(report, fleet)),
  senlin: () => withFleet((fleet) => benchSenlinApi(report, fleet, runs, Math.ceil(seconds / 2))),
  reads: () => benchReads(report, comparison),
  records: async () => {
    for (const count of [10_000, 100_000])
      await withFleet((fleet) => benchLargeRegistry(report, fleet, count));
  },
  failover: () => withFleet((fleet) => benchLeaderFailover(report, fleet, 5 * runs)),
  "failover-engines": () => withFleet((fleet) => benchDatabaseFailover(report, fleet, Number(values.rounds))),
  "failover-safe": () => benchSafeFailover(report, Number(values.rounds)),
  forwarding: () => benchRedisProxy(report, runs, seconds),
  balancer: () => withFleet((fleet) => benchLoadBalancer(report, fleet, runs)),
  clients: () => withFleet((fleet) => benchRedisClientFailover(report, fleet, Number(values.rounds))),
  postgres: () =>
    withFleet((fleet) => benchBesidePatroni(report, fleet, { runs, seconds: 2 * seconds }), ["setsid"]),
  "postgres-copy": () => withFleet((fleet) => benchMajorUpgrade(report, fleet)),
  // A session of its own stands in for the CPU weight of the agent's systemd unit.
  busy: () => withFleet((fleet) => benchBusyHost(report, fleet, Number(values.minutes)), ["setsid"]),
  twenty: () =>
    withFleet(async (fleet) => {
      const agents = await formLargeCluster(fleet, 20);
      await benchFailureDetection(report, agents, runs);
      await benchReplicationLatency(report, agents);
      await benchCpuContention(report, agents, Number(values.minutes));
    }),
  settings: () => withFleet((fleet) => benchSettings(report, fleet)),
  many: () => benchLargeClusters(report, values.sizes.split(",").map(Number)),
  "in-process": async () => {
    await benchReplicationInProcess(report, [20, 50]);
    await benchReplicationVirtualTime(report, [20, 50, 200]);
  },
  "idle-databases": () => withFleet((fleet) => benchIdleDatabases(report, fleet)),
  "large-redis": () => benchLarge("redis"),
  "large-tarantool": () => benchLarge("tarantool"),
  configuration: async () => benchConfigurationSize(report),
  scale: () => benchEventLoopBlocks(report),
  transfer: () => benchTransfers(report, runs),
  idle: () => withFleet((fleet) => benchIdleUsage(report, fleet)),
  soak: () => benchSoak(report, Number(values["soak-minutes"])),
};

function benchLarge(engine: "redis" | "tarantool"): Promise<void> {
  const load = {
    engine,
    megabytes: Number(values[`${engine}-mb`]),
    megabytesPerSecond: Number(values["write-mb-per-s"]),
  };
  return withFleet((fleet) => benchLargeDatabase(report, fleet, load));
}

if (values.help) {
  console.log(
    "npm run bench [-- [--list] [--only CHAPTER,…] [--against COMMIT,…] [--runs N] [--rounds N] [--seconds N] [--minutes N] [--soak-minutes N] [--sizes N,…] [--redis-mb N] [--tarantool-mb N] [--write-mb-per-s N]]",
  );
} else if (values.list) {
  console.log(Object.keys(CHAPTERS).join("\n"));
} else {
  execFileSync(join(import.meta.dirname, "setup"), { stdio: "inherit" });
  const chosen = values.only?.split(",") ?? Object.keys(CHAPTERS).filter((name) => name !== "soak");
  const unknown = chosen.filter((name) => CHAPTERS[name] === undefined);
  if (unknown.length > 0) throw new Error(`there is no chapter ${unknown.join(", ")}; see --list`);
  for (const name of chosen) {
    const where = machine();
    console.log(`\n${name}: ${where}`);
    const began = performance.now();
    try {
      await CHAPTERS[name]?.();
    } catch (error) {
      // Continue with the remaining benchmarks.
      console.error(error);
      process.exitCode = 1;
    }
    // Save partial results even after a failure, because they are slow to obtain.
    report.write(name, where, Object.keys(CHAPTERS));
    console.log(`\n${name} took ${Math.round((performance.now() - began) / 1000)} s`);
  }
}
