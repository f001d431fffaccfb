import { expect, test } from "vitest";

import { CrowdWorld } from "./crowd-world.ts";

// Simulates a cluster too large for a full mesh. `npm run sim:crowd` runs the scenario at any size.

const SIZE = 40;

test.each([1, 2])(
  "a large cluster forms and recovers from a power outage without a full mesh (seed %i)",
  async (seed) => {
    using world = new CrowdWorld(seed);
    await world.form(SIZE);
    await world.write("before");
    const { connections } = await world.losePower();
    await world.write("after");
    expect(connections).toBeLessThan((SIZE * (SIZE - 1)) / 2 / 1.5);
    expect(world.failures).toEqual([]);
  },
);
