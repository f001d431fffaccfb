import { leaderOf } from "#test/support/fleet/agent-processes.ts";

import { scenario } from "./scenario.ts";

// An acknowledged write must survive a crash of any minority of agents at any moment.

// By default, test/e2e/cluster/linearizability.test.ts and test/sim/cluster/cluster.test.ts cover this.
scenario("acknowledged writes survive kill -9 at random moments under load", "short", async (harness) => {
  await harness.startCluster(3);
  const load = await harness.startLoad();
  for (let round = 0; round < 4; round += 1) {
    await new Promise((resolve) => setTimeout(resolve, harness.random.between(50, 1500)));
    // Kill the leader in every other iteration, since its crash puts the most data at risk.
    const victim = round % 2 === 0 ? await leaderOf(harness.agents) : harness.anyOf(harness.agents);
    await victim.stop("SIGKILL");
    await load.untilMore(10);
    await victim.start();
    await load.untilMore(10);
  }
});
