import { expect, test } from "vitest";

import { leaderOf, RegistryCluster } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

const YEAR_MS = 365 * 24 * 3_600_000;

test.each([-YEAR_MS, YEAR_MS])(
  "a leader whose clock is off by %i ms timestamps entries by the other voters' clocks",
  async (aheadMs) => {
    const replicas = await RegistryCluster.form(3);
    const leader = leaderOf(replicas);
    leader.clockAheadMs = aheadMs;
    await replicas.clock.advance(60_000);
    await replicas.createZone(leader, "a");
    expect(Math.abs(leader.replica.state.at - replicas.clock.now())).toBeLessThan(1000);
    await replicas.createZone(replicas.anyUp(leader), "b");
    expect(Math.abs(leader.replica.state.at - replicas.clock.now())).toBeLessThan(1000);
  },
);
