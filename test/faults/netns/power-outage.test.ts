import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

import type { NetnsHarness } from "./harness.ts";
import { untilAllAlive } from "./expectations.ts";
import { pause, type Load } from "./load-generator.ts";
import { scenario } from "./scenario.ts";

// A cluster must recover unattended from a full power outage, even if a new DHCP lease or rack changes addresses.

/** Last octet of the first reassigned host address. */
const NEW_ADDRESSES = 101;

/** Kills all agents, gives the `moved` hosts new addresses, and restarts the agents in random order. */
async function powerCut(harness: NetnsHarness, moved: readonly AgentProcess[]): Promise<void> {
  await Promise.all(harness.agents.map((agent) => agent.stop("SIGKILL")));
  for (const [i, agent] of moved.entries()) await harness.move(agent, NEW_ADDRESSES + i);
  for (const agent of harness.random.shuffle(harness.agents)) {
    await pause(harness.random.between(0, 2000));
    await agent.start();
  }
}

/** Waits until every agent accepts writes and has every member's current address. */
async function untilRecovered(harness: NetnsHarness, load: Load): Promise<void> {
  await load.untilMore(10);
  for (const agent of harness.agents) await load.untilMore(3, [agent]);
  await untilAllAlive(harness.agents);
  for (const agent of harness.agents) {
    await agent.until("knows all addresses", async () => {
      const { json } = await agent.get("/muster/v1/members");
      const members = (json?.members ?? []) as { name: string; mesh_addrs: string[] }[];
      return harness.agents.every(({ name, address, meshPort }) =>
        members
          .find((member) => member.name === name)
          ?.mesh_addrs.includes(`/ip4/${address}/tcp/${meshPort}`),
      );
    });
  }
}

scenario(
  "recovers from a full power outage with a third of the hosts at new addresses",
  "long",
  async (harness) => {
    const agents = await harness.startCluster(6);
    const load = await harness.startLoad({ writers: 1, pauseMs: 150 });
    const moved = harness.random.shuffle(agents).slice(0, 2);
    await powerCut(harness, moved);
    await untilRecovered(harness, load);
    return `moved: ${moved.map(({ name }) => name).join(", ")}`;
  },
);

scenario("recovers from a full power outage with all hosts at new addresses", "long", async (harness) => {
  const agents = await harness.startCluster(3);
  const load = await harness.startLoad();
  for (const { env } of agents) env["MUSTER_MESH_BEACON"] = "on";
  await powerCut(harness, agents);
  await untilRecovered(harness, load);
});
