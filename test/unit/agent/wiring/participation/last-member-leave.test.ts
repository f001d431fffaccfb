import { expect, test } from "vitest";

import { openMemoryStores } from "#test/support/fakes/memory-store.ts";

import { BY, ClusterHarness, zonesOf, type Agent } from "./cluster-harness.ts";

test("the last member dissolves its cluster only with force, leaving just a backup", async () => {
  const harness = new ClusterHarness();
  const [agent] = (await harness.startVoters(1)) as [Agent];
  await expect(harness.wait(agent.departure.leave(BY))).rejects.toThrow("muster leave --force");
  await harness.write(agent, "still taken");

  await harness.wait(agent.departure.leave({ ...BY, force: true }));
  const { state } = agent.bootstrap;
  expect(state.name === "idle" ? state.reason : state.name).toContain("dissolved its cluster");
  const [backup] = agent.backups.files.values();
  expect([...(backup?.state.zones.values() ?? [])].map(({ name }) => name)).toEqual([
    "before",
    "still taken",
  ]);
  expect([zonesOf(agent), await openMemoryStores(agent.disk).identity.cluster()]).toEqual([[], null]);
});

test("the cluster keeps running if the backup fails", async () => {
  const harness = new ClusterHarness();
  const [agent] = (await harness.startVoters(1)) as [Agent];
  agent.backups.broken = new Error("no room");
  await expect(harness.wait(agent.departure.leave({ ...BY, force: true }))).rejects.toThrow("no room");
  await harness.write(agent, "after");
  expect([agent.bootstrap.state.name, zonesOf(agent)]).toEqual(["completed", ["before", "after"]]);
});
