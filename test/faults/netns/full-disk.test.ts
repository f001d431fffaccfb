import { expect } from "vitest";

import { leaderOf, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

import { fill } from "./full-disk.ts";
import { scenario } from "./scenario.ts";

const DISK_MIB = 32;

/** Asserts that the agent serves local registry reads regardless of its disk's state. */
async function expectReads(agent: AgentProcess): Promise<void> {
  expect((await agent.get("/api/v1/zone")).status).toBe(200);
}

scenario(
  "with all disks full, writes are rejected and reads continue until space is freed",
  "long",
  async (harness) => {
    const agents = await harness.startCluster(3, { diskMiB: DISK_MIB });
    const load = await harness.startLoad();
    const free = await Promise.all(agents.map(({ dir }) => fill(dir)));
    await load.untilRefused(agents);
    for (const agent of agents) await expectReads(agent);
    for (const give of free) await give();
    for (const agent of agents) await load.untilMore(5, [agent]);
  },
);

scenario(
  "the other agents keep accepting writes when a follower's or the leader's disk is full",
  "long",
  async (harness) => {
    const agents = await harness.startCluster(3, { diskMiB: DISK_MIB });
    const load = await harness.startLoad();
    const [follower] = harness.others(await leaderOf(agents)) as [AgentProcess];
    for (const victim of [follower, await leaderOf(agents)]) {
      const free = await fill(victim.dir);
      await load.untilMore(40, harness.others(victim));
      await expectReads(victim);
      await free();
      await load.untilMore(5, [victim]);
    }
  },
);
