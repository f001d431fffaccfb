import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import type { Report } from "#test/bench/report.ts";
import { rotateLeader } from "#test/bench/database-failover.ts";
import { median } from "#test/bench/statistics.ts";
import { killProcessIn } from "#test/support/database-hosts.ts";
import { Bundle } from "#test/support/fleet/agent-bundle.ts";
import { killProcessesUnder, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { RELEASE_COMMITS } from "#test/support/fleet/released-agent.ts";
import { ENGINE_KINDS, SafeDatabase, type KeyClient } from "#test/support/fleet/safe-databases.ts";

const RETRY_MS = 10;
/** Lets the primary's agent record its replicas, and its leases become short. */
const SETTLE_MS = 2000;

const FAULTS = {
  async "its processes"({ dir }: AgentProcess, { name }: SafeDatabase) {
    // PostgreSQL's server is in another process group than its guard.
    const directory = join(dir, "databases", name);
    await killProcessesUnder(directory);
    await killProcessIn(directory);
  },
  async "its host"(host: AgentProcess) {
    await Promise.all([host.stop("SIGKILL"), killProcessesUnder(host.dir)]);
  },
};

/** Measures the time from killing a `safe` primary until a write through another host's proxy is acknowledged. */
export async function benchSafeFailover(report: Report, rounds: number): Promise<void> {
  report.chapter(`safe primary killed → a write through the proxy is acknowledged, ${rounds} times each`);
  await using current = await Bundle.make();
  await using released = await Bundle.ofCommit(RELEASE_COMMITS["0.6.0"]);
  for (const engine of ENGINE_KINDS)
    for (const [build, { main }] of Object.entries({ muster: current, "muster 0.6.0": released })) {
      await using fleet = await TestFleet.create({ main });
      const hosts = await fleet.startCluster(3);
      const database = await SafeDatabase.create(hosts, engine);
      await using client = await database.connect();
      for (const [fault, inject] of Object.entries(FAULTS)) {
        const gaps: number[] = [];
        for (let round = 0; round < rounds; round += 1) {
          await rotateLeader(hosts, round);
          const primary = await database.settled();
          const address = database.portAt(hosts.find((host) => host !== primary) as AgentProcess);
          await untilWritten(client, address);
          await sleep(SETTLE_MS);
          await inject(primary, database);
          const killedMs = performance.now();
          await untilWritten(client, address);
          gaps.push(performance.now() - killedMs);
          if (!primary.running) await primary.start();
        }
        report.row(`${build}, ${engine}, kill -9 of ${fault}, p50`, median(gaps), "ms");
      }
    }
}

async function untilWritten(client: KeyClient, address: string): Promise<void> {
  for (;;) {
    try {
      return await client.write(address, "key", "x");
    } catch {
      await sleep(RETRY_MS);
    }
  }
}
