import { expect, test } from "vitest";

import { LargeClusterSimulation } from "./large-cluster-simulation.ts";

// Simulates a cluster too large for a full mesh. `npm run sim:crowd` runs the scenario at any size.

const SIZE = 40;

test.each([1, 2])(
  "a large cluster forms and recovers from a power outage without a full mesh (seed %i)",
  async (seed) => {
    using sim = new LargeClusterSimulation(seed);
    await sim.form(SIZE);
    await sim.write("before");
    const { connections } = await sim.losePower();
    await sim.write("after");
    expect(connections).toBeLessThan((SIZE * (SIZE - 1)) / 2 / 1.5);
    expect(sim.failures).toEqual([]);
  },
);
