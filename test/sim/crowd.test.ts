import { expect, test } from "vitest";

import { CrowdWorld } from "./crowd-world.ts";

// Whole members, too many for links among all. `npm run sim:crowd` does the same with any number.

const SIZE = 40;

test.each([1, 2])(
  "they form a cluster and come back after a power cut, with links to a few (seed %i)",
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
