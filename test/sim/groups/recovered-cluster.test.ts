import { expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import { recoveryJob, resizeJob } from "#shared/manifest/group-jobs.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import { makeMember } from "#test/support/registry-log.ts";
import { GroupWorld } from "./group-world.ts";

// What the leader does with a scaling group whose volumes a recovery has not brought back.

const HEAL = {
  type: "senlin.policy.health",
  version: "1.1",
  properties: {
    detection: { detection_modes: [{ type: "NODE_STATUS_POLLING" }], node_update_timeout: 0 },
    recovery: { actions: [{ name: "RECREATE" }] },
  },
};
const uuidsOf = (world: GroupWorld) => world.instances().map(({ uuid }) => uuid);

/** Recovers a cluster whose group has two instances with volumes. The host of the second stays lost. */
async function recovered(): Promise<GroupWorld> {
  const world = new GroupWorld(1, { hosts: 3 });
  const web = { image: "box", size: 2, volumes: { "/data": "16M" }, policies: { heal: HEAL } };
  expect(await world.outcomeOf(world.apply({ web }))).toBe("success");
  const lost = world.instances()[1]?.host ?? "";
  const [first, ...others] = [...world.state.members.values()].filter(({ peer }) => peer !== lost);
  const recovery = { member: first ?? makeMember(1), uid: null, at: epochMs(world.state.at), incarnation: 2 };
  Object.assign(world.state, recoverState(world.state, recovery));
  for (const { peer } of others) world.log.must({ type: "member.set_failed", peer, failed: false });
  world.down.set(lost, world.nowMs);
  world.changeLeader();
  return world;
}

test("neither a health policy nor a resize discards a lost volume", async () => {
  const world = await recovered();
  const before = uuidsOf(world);
  await world.run(300_000);
  expect(uuidsOf(world)).toEqual(before);
  const resize = world.act((action) => resizeJob(world.view, action, world.group(), 1));
  expect(await world.outcomeOf(resize)).toContain("waits for the disks of web-2");
  await world.run(60_000);
  expect(uuidsOf(world)).toEqual(before);
});

test("recover gives up the lost volume, and keeps the other", async () => {
  const world = await recovered();
  const [kept, lost] = uuidsOf(world);
  await world.run(60_000);
  expect(await world.outcomeOf(world.act((action) => recoveryJob(action, world.group())))).toBe("success");
  expect(uuidsOf(world)).toEqual([kept, expect.not.stringMatching(lost ?? "")]);
});
