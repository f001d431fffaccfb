import { appendFile, mkdir, mkdtemp, readdir, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { instanceOutputIn, KeptOutputs } from "#agent/telemetry/issues/kept-outputs.ts";
import { readOutput } from "#agent/telemetry/issues/workload-output.ts";
import { KEPT_OUTPUT_BYTES_MAX, KEPT_OUTPUT_MS, type KeptOutput } from "#shared/model/kept-output.ts";
import { excessOutputs, outputOwnerOf } from "#shared/registry/queries/kept-outputs.ts";
import { deterministicId } from "#shared/registry/queries/scaling-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeApi, SELF_PEER } from "#test/support/fakes/fake-api.ts";

const instanceWith = (owner: Instance["owner"], name = "web-release-1") =>
  ({ uuid: "u", name, installed: 1, createdAt: 1, deleting: true, owner }) as unknown as Instance;
const MIGRATION = instanceWith({
  kind: "run",
  of: { kind: "release", workload: "group", id: "g", name: "web" },
});

let api: FakeApi;
let dataDir: string;
let stack: DisposableStack;
beforeEach(async () => {
  [api, stack] = [new FakeApi(), new DisposableStack()];
  await api.createCluster();
  dataDir = await mkdtemp(join(tmpdir(), "muster-kept-"));
  await mkdir(live().directory, { recursive: true });
});
afterEach(async () => {
  stack.dispose();
  await api[Symbol.asyncDispose]();
  await rm(dataDir, { recursive: true });
});

const live = () => instanceOutputIn(join(dataDir, "instances"), "u");
const logFile = () => join(live().directory, "output.log");
const addGroup = () =>
  api.registry.state.scalingGroups.set("g", { id: "g", name: "web", nextIndex: 9 } as never);

async function start(privileged: Privileged | null = null): Promise<KeptOutputs> {
  const { registry, clock, log } = api;
  const store = new KeptOutputs(
    { registry, clock, log, self: SELF_PEER, privileged: async () => privileged },
    { dataDir },
  );
  await stack.use(store).start();
  return store;
}

function read(store: KeptOutputs, cursor = "", privileged: Privileged | null = null) {
  return readOutput(
    store.locationOf("u") ?? expect.fail("nothing is kept"),
    { lines: 2, cursor },
    privileged,
  );
}

test("keeps the end of the output across a restart, and a reader continues where it was", async () => {
  await writeFile(logFile(), "filler\n".repeat(KEPT_OUTPUT_BYTES_MAX / 4));
  const { cursor } = await readOutput(live(), { lines: 1, cursor: "" }, null);
  await appendFile(logFile(), "last words\n");
  await (await start()).keep(MIGRATION);
  await rm(live().directory, { recursive: true });
  const restarted = await start();
  // The deletion is retried.
  await restarted.keep(MIGRATION);
  expect((await read(restarted, cursor)).text).toBe("last words\n");
  expect((await read(restarted)).text).toBe("filler\nlast words\n");
  expect(restarted.list({ owner: "g" })[0]?.bytes).toBeLessThanOrEqual(KEPT_OUTPUT_BYTES_MAX);
});

test("copies a unit's output from the journal, where only a follower continues", async () => {
  let journal = { output: "one\ntwo\n", cursor: "s=1" };
  const privileged: Privileged = async () => journal;
  const store = await start(privileged);
  await store.keep(MIGRATION);
  journal = { output: "after the cursor\n", cursor: "s=2" };
  expect((await read(store, "", privileged)).text).toBe("one\ntwo\n");
  expect((await read(store, "s=0", privileged)).text).toBe("after the cursor\n");
});

test("a link in place of the log is not followed, and does not fail the deletion", async () => {
  await writeFile(join(dataDir, "key"), "private");
  await symlink(join(dataDir, "key"), logFile());
  const store = await start();
  await store.keep(MIGRATION);
  expect(store.list({ owner: "g" })).toEqual([]);
});

test("the output of a first before_release waits for its group, and is erased with it", async () => {
  const store = await start();
  await store.keep(MIGRATION);
  await store.expire();
  expect(store.list({ name: "web" })).toHaveLength(1);
  addGroup();
  await store.expire();
  api.registry.state.scalingGroups.clear();
  await store.expire();
  expect(await readdir(join(dataDir, "kept-output"))).toEqual([]);
});

test("a task's listed runs outlast the time limit", async () => {
  const { tasks, runs } = api.registry.state;
  tasks.set("t", { id: "t" } as never);
  runs.set(1, { owner: { kind: "task" }, instance: { uuid: "u" } } as never);
  const store = await start();
  await store.keep(instanceWith({ kind: "run", of: { kind: "task", id: "t", name: "monthly" } }));
  api.clock.jumpWall(5 * KEPT_OUTPUT_MS);
  await store.expire();
  expect(store.list({ owner: "t" })).toHaveLength(1);
  runs.clear();
  await store.expire();
  expect(store.list({ owner: "t" })).toEqual([]);
});

test("a deleted standalone instance leaves nothing", async () => {
  const store = await start();
  await store.keep(instanceWith(undefined));
  expect(store.locationOf("u")).toBeNull();
});

test("an instance whose node was forgotten belongs to the group that made the node, not to a namesake", () => {
  addGroup();
  const ownerOf = (group: string) =>
    outputOwnerOf(
      api.registry.state,
      instanceWith({ kind: "node", id: deterministicId("node", group, 7) }, "web-7"),
    );
  expect([ownerOf("g")?.kind, ownerOf("former")?.kind]).toEqual(["group", "instance"]);
});

test("a full host erases the oldest outputs of the busiest owner, and a failed release's last", () => {
  const { state } = api.registry;
  const output = (id: string, keptAt: number, bytes = 1) =>
    ({ uuid: `${id}${keptAt}`, owner: { id }, keptAt, bytes }) as KeptOutput;
  const all = [output("quiet", 1), ...[2, 3, 4, 5].map((at) => output("busy", at))];
  const excess = (count: number, bytes = 100, outputs = all) =>
    excessOutputs(state, outputs, 10, { count, bytes }).map(({ uuid }) => uuid);
  expect([excess(5), excess(3)]).toEqual([[], ["busy2", "busy3"]]);
  expect(excess(10, 100, [...all, output("large", 6, 60), output("large", 7, 60)])).toEqual(["large6"]);
  state.releases.set("g/1", { failedInstance: { uuid: "busy2" }, endedAt: 2 } as never);
  expect(excess(3)).toEqual(["busy3", "busy4"]);
});
