import { leaderOf } from "#test/support/fleet/agent-processes.ts";

import type { NetnsHarness } from "./harness.ts";
import { callOverSocket, pause, type Load } from "./load-generator.ts";
import { scenario } from "./scenario.ts";

// A suspended process resumes with stale state. A deposed leader must not serve reads from that state (etcd#20418), and
// its uncommitted entries are void.

/** Suspends the leader for `forMs` under load, then reads the latest write from it the moment it resumes. */
async function freezeLeader(harness: NetnsHarness, load: Load, forMs: number): Promise<void> {
  const leader = await leaderOf(harness.agents);
  const frozen = pause(forMs);
  leader.signal("SIGSTOP");
  const successors = harness.others(leader);
  if (forMs >= 5000) await load.untilMore(20, successors);
  await frozen;

  // These requests queue in the suspended leader's socket, so it handles them first on resuming.
  const newest = load.newest(successors);
  const path = `/api/v1/zone/${newest.id}?consistency=linearizable`;
  const reads = Array.from({ length: 10 }, () => callOverSocket(leader, path));
  const writes = Array.from({ length: 10 }, (_, i) => load.writeOnce(leader, `late ${newest.id} ${i}`));
  leader.signal("SIGCONT");
  for (const read of reads) load.checkRead(leader, newest, await read);
  await Promise.all(writes);
  await load.untilMore(5, [leader]);
}

// By default, test/e2e/cluster/linearizability.test.ts and test/sim/cluster/cluster.test.ts cover this.
scenario(
  "SIGSTOP of the leader for 6 s causes no stale linearizable read or stale commit",
  "short",
  async (harness) => {
    await harness.startCluster(3);
    await freezeLeader(harness, await harness.startLoad(), 6000);
  },
);

scenario("SIGSTOP of the leader for 1 s, 3 s, 10 s and 30 s", "long", async (harness) => {
  await harness.startCluster(3);
  const load = await harness.startLoad();
  for (const forMs of [1000, 3000, 10_000, 30_000]) await freezeLeader(harness, load, forMs);
});
