import { expect } from "vitest";

import { scenario } from "./scenario.ts";

const ROUNDS = 3;
/** Maximum time for a client to receive the rejection of a write. */
const REFUSAL_MS_MAX = 2000;

scenario(
  `${ROUNDS} rolling restarts fail no read and leave no write outcome unknown`,
  "long",
  async (harness) => {
    const agents = await harness.startCluster(3);
    const load = await harness.startLoad();
    for (let round = 0; round < ROUNDS; round += 1) {
      for (const agent of agents) {
        expect(await agent.stop("SIGTERM")).toBe(0);
        await load.untilMore(5, harness.others(agent));
        await agent.start();
        await load.untilMore(5, [agent]);
      }
    }
    await load.stop();
    const { refused, broken } = load.plainReads;
    expect({ refused, broken }).toEqual({ refused: [], broken: [] });
    expect(load.unknown).toEqual([]);
    expect(load.refused.filter(({ tookMs }) => tookMs >= REFUSAL_MS_MAX)).toEqual([]);
    return `${load.plainReads.succeeded} plain reads`;
  },
);
