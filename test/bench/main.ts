import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { parseArgs } from "node:util";

import { TestFleet } from "#test/support/agents.ts";
import { Bundle } from "#test/support/bundle.ts";
import { burnt } from "#test/bench/burnt.ts";
import { clientsOfRedis } from "#test/bench/clients.ts";
import { commits } from "#test/bench/commit.ts";
import { deaths } from "#test/bench/deaths.ts";
import { failovers } from "#test/bench/failover.ts";
import { failoversOfEngines } from "#test/bench/failover-engines.ts";
import { syncedWrites } from "#test/bench/disk.ts";
import { forwarding } from "#test/bench/forwarding.ts";
import { formation } from "#test/bench/formation.ts";
import { ganeti } from "#test/bench/ganeti.ts";
import { idle } from "#test/bench/idle.ts";
import { asTheUnit, largeCluster } from "#test/bench/fleets.ts";
import { inProcess } from "#test/bench/in-process.ts";
import { jobs } from "#test/bench/jobs.ts";
import { manyInstances } from "#test/bench/instances.ts";
import { largeClusters } from "#test/bench/large-clusters.ts";
import { machines } from "#test/bench/machines.ts";
import { reads } from "#test/bench/reads.ts";
import { records } from "#test/bench/records.ts";
import { machine, Report } from "#test/bench/report.ts";
import { senlin } from "#test/bench/senlin.ts";
import { starts } from "#test/bench/start.ts";
import { spread } from "#test/bench/spread.ts";
import { virtualSpread } from "#test/bench/virtual-spread.ts";

// `npm run bench`: benchmarks bundled agents as processes on loopback against etcd and Serf, without assertions.
// Regenerates docs/results/bench.md in about 25 minutes. `npm run bench -- --only commit,many` runs only the named
// parts, and `--list` lists them.

const { values } = parseArgs({
  options: {
    only: { type: "string" },
    list: { type: "boolean", default: false },
    help: { type: "boolean", default: false },
    runs: { type: "string", default: "3" },
    rounds: { type: "string", default: "3" },
    seconds: { type: "string", default: "2" },
    minutes: { type: "string", default: "1" },
    sizes: { type: "string", default: "10,30,60" },
  },
});
const runs = Number(values.runs);
const seconds = Number(values.seconds);
const report = new Report();

async function withFleet(measure: (fleet: TestFleet) => Promise<void>): Promise<void> {
  await using bundle = await Bundle.make();
  await using fleet = await TestFleet.create({ main: bundle.main, env: asTheUnit(bundle.compiled) });
  await measure(fleet);
}

const CHAPTERS: Readonly<Record<string, () => Promise<void>>> = {
  disk: () => syncedWrites(report, runs),
  start: () => starts(report, runs),
  formation: async () => {
    await formation(report, runs, withFleet);
  },
  commit: () => withFleet((fleet) => commits(report, fleet, runs, seconds)),
  jobs: () => withFleet((fleet) => jobs(report, fleet, runs, seconds)),
  ganeti: () => withFleet((fleet) => ganeti(report, fleet, runs, Math.ceil(seconds / 2))),
  instances: () => withFleet((fleet) => manyInstances(report, fleet)),
  machines: () => withFleet((fleet) => machines(report, fleet)),
  senlin: () => withFleet((fleet) => senlin(report, fleet, runs, Math.ceil(seconds / 2))),
  reads: () => withFleet((fleet) => reads(report, fleet, runs, seconds)),
  records: async () => {
    for (const count of [10_000, 100_000]) await withFleet((fleet) => records(report, fleet, count));
  },
  failover: () => withFleet((fleet) => failovers(report, fleet, 5 * runs)),
  "failover-engines": () => withFleet((fleet) => failoversOfEngines(report, fleet, Number(values.rounds))),
  forwarding: () => forwarding(report, runs, seconds),
  clients: () => withFleet((fleet) => clientsOfRedis(report, fleet, Number(values.rounds))),
  twenty: () =>
    withFleet(async (fleet) => {
      const agents = await largeCluster(fleet, 20);
      await deaths(report, agents, runs);
      await spread(report, agents);
      await burnt(report, agents, Number(values.minutes));
    }),
  many: () => largeClusters(report, values.sizes.split(",").map(Number)),
  "in-process": async () => {
    await inProcess(report, [20, 50]);
    await virtualSpread(report, [20, 50, 200]);
  },
  idle: () => withFleet((fleet) => idle(report, fleet)),
};

if (values.help) {
  console.log(
    "npm run bench [-- [--list] [--only CHAPTER,…] [--runs N] [--rounds N] [--seconds N] [--minutes N] [--sizes N,…]]",
  );
} else if (values.list) {
  console.log(Object.keys(CHAPTERS).join("\n"));
} else {
  execFileSync(join(import.meta.dirname, "setup"), { stdio: "inherit" });
  const chosen = values.only?.split(",") ?? Object.keys(CHAPTERS);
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
