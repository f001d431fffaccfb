import type { AgentProcess } from "#test/support/agents.ts";

import type { Bed } from "./bed.ts";
import { untilAllAlive } from "./expectations.ts";
import { pause, type Load } from "./load.ts";
import { scenario } from "./scenario.ts";

// A cluster must recover unattended from a full power outage, even if a new DHCP lease or rack changes addresses.

/** Last octet of the first reassigned host address. */
const NEW_ADDRESSES = 101;

/** Kills all agents, gives the `moved` hosts new addresses, and restarts the agents in random order. */
async function powerCut(bed: Bed, moved: readonly AgentProcess[]): Promise<void> {
  await Promise.all(bed.agents.map((agent) => agent.stop("SIGKILL")));
  for (const [i, agent] of moved.entries()) await bed.move(agent, NEW_ADDRESSES + i);
  for (const agent of bed.random.shuffle(bed.agents)) {
    await pause(bed.random.between(0, 2000));
    await agent.start();
  }
}

/** Waits until every agent accepts writes and has every member's current address. */
async function untilBack(bed: Bed, load: Load): Promise<void> {
  await load.untilMore(10);
  for (const agent of bed.agents) await load.untilMore(3, [agent]);
  await untilAllAlive(bed.agents);
  for (const agent of bed.agents) {
    await agent.until("knows all addresses", async () => {
      const { json } = await agent.get("/muster/v1/members");
      const members = (json?.members ?? []) as { name: string; mesh_addrs: string[] }[];
      return bed.agents.every(({ name, address, meshPort }) =>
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
  async (bed) => {
    const agents = await bed.formed(6);
    const load = await bed.startLoad({ writers: 1, pauseMs: 150 });
    const moved = bed.random.shuffle(agents).slice(0, 2);
    await powerCut(bed, moved);
    await untilBack(bed, load);
    return `moved: ${moved.map(({ name }) => name).join(", ")}`;
  },
);

scenario("recovers from a full power outage with all hosts at new addresses", "long", async (bed) => {
  const agents = await bed.formed(3);
  const load = await bed.startLoad();
  await powerCut(bed, agents);
  await untilBack(bed, load);
});
