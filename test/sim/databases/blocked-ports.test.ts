import { describe, expect, test } from "vitest";

import { SET } from "#test/support/fleet/replica-set-builder.ts";
import { PORT_FAULTS } from "./faults.ts";
import type { Machine } from "./models/machine.ts";
import { FailoverSimulation } from "./simulation.ts";

// Goal: a `safe` primary whose port is blocked is replaced, but only if that helps.
// Method: as in failover.test.ts. Times are virtual.

const FAILOVER_MS_MAX = 15_000;
/** Longer than any wait before another attempt. */
const LONG_MS = 70_000;

async function started(seed: number, size: readonly [number, number]) {
  const sim = new FailoverSimulation(seed, { size });
  await sim.start();
  const primary = sim.primary as Machine;
  const [replica, last] = sim.members.filter((one) => one !== primary) as [Machine, Machine];
  const termOf = () => sim.cluster.committed.masters.get(SET)?.term;
  /** Runs for long, and expects that the primary's role never changes. */
  const expectNoFailover = async (): Promise<void> => {
    const term = termOf();
    await sim.unavailableMs(LONG_MS);
    expect([termOf(), sim.oracle.violations], sim.world.trace.join("\n")).toEqual([term, []]);
  };
  return { sim, primary, replica, last, expectNoFailover, [Symbol.dispose]: () => sim[Symbol.dispose]() };
}

describe.each([
  ["Redis, safe", 2],
  ["Tarantool, safe", 3],
])("%s", (_name, seed) => {
  test.each([
    ["blocked port", 3, 2],
    ["blocked port", 3, 3],
    ["blocked port", 5, 5],
    ["blocked in both directions", 3, 3],
  ] as const)(
    "one failover follows the primary's fault: %s, %i hosts, %i replicas",
    async (fault, hosts, replicas) => {
      using set = await started(seed, [hosts, replicas]);
      const { sim, primary } = set;
      PORT_FAULTS[fault](sim, primary);
      await sim.unavailableMs(FAILOVER_MS_MAX);
      expect(sim.primary?.name, sim.world.trace.join("\n")).not.toBe(primary.name);
      await set.expectNoFailover();
      expect(await sim.acknowledgesWithin(1000)).toBe(true);
    },
  );

  test("an idle primary is replaced too", async () => {
    using set = await started(seed, [3, 3]);
    set.sim.idle();
    await set.sim.unavailableMs(1000);
    PORT_FAULTS["blocked port"](set.sim, set.primary);
    await set.sim.unavailableMs(FAILOVER_MS_MAX);
    expect([set.replica.name, set.last.name]).toContain(set.sim.oracle.observe()?.name);
  });

  test("a replica whose port is blocked too is passed over", async () => {
    using set = await started(seed, [3, 3]);
    const { sim } = set;
    sim.idle();
    await sim.unavailableMs(1000);
    for (const one of [set.primary, set.replica]) PORT_FAULTS["blocked port"](sim, one);
    await sim.unavailableMs(FAILOVER_MS_MAX);
    expect(sim.primary?.name, sim.world.trace.join("\n")).toBe(set.last.name);
    await set.expectNoFailover();
  });

  test.each([2, 3])("one of %i replicas that is cut off causes no failover", async (replicas) => {
    using set = await started(seed, [3, replicas]);
    PORT_FAULTS["blocked outgoing connections"](set.sim, set.replica);
    await set.expectNoFailover();
  });

  test("with all ports blocked, the primary stays and its status says why", async () => {
    using set = await started(seed, [3, 3]);
    const { sim } = set;
    const unblock = PORT_FAULTS["all ports blocked"](sim);
    await set.expectNoFailover();
    const statuses = sim.cluster.agents.get(set.primary)?.statuses();
    await sim.unavailableMs(100);
    expect(await statuses).toMatchObject([{ error: expect.stringContaining("cannot connect") as string }]);
    unblock();
    expect(await sim.acknowledgesWithin(5000)).toBe(true);
  });
});

test.each([
  ["Tarantool", 1],
  ["Redis", 4],
])("a blocked `fast` %s stays, and its status says why", async (_name, seed) => {
  using set = await started(seed, [3, 3]);
  PORT_FAULTS["blocked port"](set.sim, set.primary);
  await set.expectNoFailover();
  const statuses = set.sim.cluster.agents.get(set.primary)?.statuses();
  await set.sim.unavailableMs(100);
  expect(await statuses).toMatchObject([{ error: expect.stringContaining("cannot connect") as string }]);
});

test.each([2, 3])("an idle blocked primary stays while automatic failover is off (seed %i)", async (seed) => {
  using set = await started(seed, [3, 3]);
  const { cluster } = set.sim;
  expect(cluster.operate({ type: "cluster.configure", automatic_failover: false })).toBe(true);
  set.sim.idle();
  await set.sim.unavailableMs(1000);
  PORT_FAULTS["blocked port"](set.sim, set.primary);
  await set.expectNoFailover();
});
