import { leaderOf, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

import { expectStableLeadership, untilAllAlive } from "./expectations.ts";
import { pause } from "./load-generator.ts";
import { scenario } from "./scenario.ts";

// Tests one-way, partial and intermittent network faults. In plain Raft they cause repeated elections or a deadlock
// (openraft#1796), which pre-vote and check-quorum must prevent.

// By default, test/unit/shared/cluster/consensus/edge-cases-election.test.ts covers this.
scenario(
  "leadership is stable when a follower cannot receive or the leader cannot send",
  "short",
  async (harness) => {
    const agents = await harness.startCluster(3);
    const load = await harness.startLoad();
    const leader = await leaderOf(agents);
    const [deaf] = harness.others(leader) as [AgentProcess];
    await harness.network.cutOneWay(harness.hosts(...harness.others(deaf)), harness.hosts(deaf));
    const first = await expectStableLeadership(load, harness.others(deaf), 6000);
    await harness.network.heal();
    await load.untilMore(5, [deaf]);

    const mute = await leaderOf(agents);
    await harness.network.cutOneWay(harness.hosts(mute), harness.hosts(...harness.others(mute)));
    const second = await expectStableLeadership(load, harness.others(mute), 6000);
    await harness.network.heal();
    await load.untilMore(5, [mute]);
    await untilAllAlive(agents);
    return `${first}; ${second}`;
  },
);

scenario("leadership is stable when only half of the followers reach the leader", "long", async (harness) => {
  const agents = await harness.startCluster(5);
  const load = await harness.startLoad({ writers: 1, pauseMs: 150 });
  const leader = await leaderOf(agents);
  const [one, two, ...reached] = harness.others(leader) as [AgentProcess, AgentProcess, ...AgentProcess[]];
  await harness.network.cut(harness.hosts(leader), harness.hosts(one, two));
  // All followers can still reach each other.
  const leaderHistory = await expectStableLeadership(load, [leader, ...reached], 30_000);
  await harness.network.heal();
  await load.untilMore(5, [one]);
  await load.untilMore(5, [two]);
  await untilAllAlive(agents);
  return leaderHistory;
});

scenario("leadership is stable when two of three voters cannot reach each other", "long", async (harness) => {
  const agents = await harness.startCluster(3);
  const load = await harness.startLoad();
  const leader = await leaderOf(agents);
  const [middle, end] = harness.others(leader) as [AgentProcess, AgentProcess];
  await harness.network.cut(harness.hosts(leader), harness.hosts(end));
  const leaderHistory = await expectStableLeadership(load, [leader, middle], 30_000);
  await harness.network.heal();
  await load.untilMore(5, [end]);
  await untilAllAlive(agents);
  return leaderHistory;
});

scenario(
  "leadership is stable when a follower's or the leader's link flaps every second",
  "long",
  async (harness) => {
    const agents = await harness.startCluster(3);
    const load = await harness.startLoad();
    const flap = async (agent: AgentProcess): Promise<string> => {
      const [host = 0] = harness.hosts(agent);
      const stop = new AbortController();
      const flapping = (async (): Promise<void> => {
        while (!stop.signal.aborted) {
          await harness.network.unplug(host);
          await pause(500);
          await harness.network.plug(host);
          await pause(500);
        }
      })();
      try {
        return await expectStableLeadership(load, harness.others(agent), 30_000);
      } finally {
        stop.abort();
        await flapping;
        await load.untilMore(5, [agent]);
      }
    };
    const [follower] = harness.others(await leaderOf(agents)) as [AgentProcess];
    const first = await flap(follower);
    const second = await flap(await leaderOf(agents));
    await untilAllAlive(agents);
    return `${first}; ${second}`;
  },
);

scenario("20 % loss on every path: the cluster stays writable", "long", async (harness) => {
  const agents = await harness.startCluster(3);
  const load = await harness.startLoad();
  await harness.network.setPacketLoss(0.2);
  const leaderHistory = await expectStableLeadership(load, agents, 30_000);
  for (const agent of agents) await load.untilMore(5, [agent]);
  await harness.network.heal();
  await untilAllAlive(agents);
  return leaderHistory;
});
