import { leaderOf, type AgentProcess } from "#test/support/agents.ts";

import { expectCalm, untilAllAlive } from "./expectations.ts";
import { pause } from "./load.ts";
import { scenario } from "./scenario.ts";

// Tests one-way, partial and intermittent network faults. In plain Raft they cause repeated elections or a deadlock
// (openraft#1796), which pre-vote and check-quorum must prevent.

scenario(
  "leadership is stable when a follower cannot receive or the leader cannot send",
  "short",
  async (bed) => {
    const agents = await bed.formed(3);
    const load = await bed.startLoad();
    const leader = await leaderOf(agents);
    const [deaf] = bed.others(leader) as [AgentProcess];
    await bed.network.cutOneWay(bed.hosts(...bed.others(deaf)), bed.hosts(deaf));
    const first = await expectCalm(load, bed.others(deaf), 6000);
    await bed.network.heal();
    await load.untilMore(5, [deaf]);

    const mute = await leaderOf(agents);
    await bed.network.cutOneWay(bed.hosts(mute), bed.hosts(...bed.others(mute)));
    const second = await expectCalm(load, bed.others(mute), 6000);
    await bed.network.heal();
    await load.untilMore(5, [mute]);
    await untilAllAlive(agents);
    return `${first}; ${second}`;
  },
);

scenario("leadership is stable when only half of the followers reach the leader", "long", async (bed) => {
  const agents = await bed.formed(5);
  const load = await bed.startLoad({ writers: 1, pauseMs: 150 });
  const leader = await leaderOf(agents);
  const [one, two, ...reached] = bed.others(leader) as [AgentProcess, AgentProcess, ...AgentProcess[]];
  await bed.network.cut(bed.hosts(leader), bed.hosts(one, two));
  // All followers can still reach each other.
  const story = await expectCalm(load, [leader, ...reached], 30_000);
  await bed.network.heal();
  await load.untilMore(5, [one]);
  await load.untilMore(5, [two]);
  await untilAllAlive(agents);
  return story;
});

scenario("leadership is stable when two of three voters cannot reach each other", "long", async (bed) => {
  const agents = await bed.formed(3);
  const load = await bed.startLoad();
  const leader = await leaderOf(agents);
  const [middle, end] = bed.others(leader) as [AgentProcess, AgentProcess];
  await bed.network.cut(bed.hosts(leader), bed.hosts(end));
  const story = await expectCalm(load, [leader, middle], 30_000);
  await bed.network.heal();
  await load.untilMore(5, [end]);
  await untilAllAlive(agents);
  return story;
});

scenario(
  "leadership is stable when a follower's or the leader's link flaps every second",
  "long",
  async (bed) => {
    const agents = await bed.formed(3);
    const load = await bed.startLoad();
    const flap = async (agent: AgentProcess): Promise<string> => {
      const [host = 0] = bed.hosts(agent);
      const stop = new AbortController();
      const flapping = (async (): Promise<void> => {
        while (!stop.signal.aborted) {
          await bed.network.unplug(host);
          await pause(500);
          await bed.network.plug(host);
          await pause(500);
        }
      })();
      try {
        return await expectCalm(load, bed.others(agent), 30_000);
      } finally {
        stop.abort();
        await flapping;
        await load.untilMore(5, [agent]);
      }
    };
    const [follower] = bed.others(await leaderOf(agents)) as [AgentProcess];
    const first = await flap(follower);
    const second = await flap(await leaderOf(agents));
    await untilAllAlive(agents);
    return `${first}; ${second}`;
  },
);

scenario("20 % loss on every path: the cluster stays writable", "long", async (bed) => {
  const agents = await bed.formed(3);
  const load = await bed.startLoad();
  await bed.network.lose(0.2);
  const story = await expectCalm(load, agents, 30_000);
  for (const agent of agents) await load.untilMore(5, [agent]);
  await bed.network.heal();
  await untilAllAlive(agents);
  return story;
});
