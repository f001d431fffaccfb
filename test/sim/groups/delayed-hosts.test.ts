import { describe, expect, test } from "vitest";

import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { GroupWorld } from "./group-world.ts";

// After a cold start, the hosts respond, but take minutes to start their instances.

const HEALED = {
  policies: {
    heal: {
      type: "senlin.policy.health",
      version: "1.1",
      properties: {
        detection: { detection_modes: [{ type: "NODE_STATUS_POLLING" }], node_update_timeout: 5 },
        recovery: { actions: [{ name: "RECREATE" }] },
      },
    },
  },
};
const uuidsOf = (world: GroupWorld) => world.instances().map(({ uuid }) => uuid);
const statusesOf = (world: GroupWorld) =>
  nodesOfCluster(world.state, world.group().id).map(({ status }) => status);

async function coldStarted(reported: "starting" | null, more: object): Promise<GroupWorld> {
  const world = new GroupWorld(1);
  const web = { image: "web", size: 3, port: 8080, health: "/up", ...more };
  expect(await world.outcomeOf(world.apply({ web }))).toBe("success");
  await world.run(20_000);
  world.processes.clear();
  for (const peer of world.peers) world.delayed.set(peer, reported);
  world.changeLeader();
  return world;
}

describe.each([
  ["by default", {}],
  ["with a health policy", HEALED],
])("%s", (_how, more) => {
  test.each(["starting", null] as const)(
    "instances that are reported as %s are not replaced",
    async (reported) => {
      const world = await coldStarted(reported, more);
      const uuids = uuidsOf(world);
      await world.run(200_000);
      if (reported !== null) expect(statusesOf(world)).toEqual(["warning", "warning", "warning"]);
      world.delayed.clear();
      await world.run(20_000);
      expect([uuidsOf(world), statusesOf(world)]).toEqual([uuids, ["active", "active", "active"]]);
    },
  );
});

test("an instance that its host has not started within the group's timeout is replaced", async () => {
  const world = await coldStarted("starting", { timeout_s: 100 });
  const uuids = uuidsOf(world);
  await world.until(() => uuidsOf(world).some((one) => !uuids.includes(one)), 120_000);
});
