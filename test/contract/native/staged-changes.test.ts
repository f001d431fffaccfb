import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { whyObsolete } from "#shared/databases/obsolete-nodes.ts";
import type { Issue } from "#shared/model/issues.ts";
import { inClearText } from "#shared/registry/queries/database-login-encryption.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import { hasStagedChanges, stagedChanges } from "#shared/registry/queries/staged-changes.ts";
import type { DecryptedNode, RegisteredNode } from "#shared/registry/records/database-node.ts";
import { addAllCommands, CliRunner } from "#test/support/clients/cli-runner.ts";
import { RunningDatabases, SETS } from "#test/support/running-databases.ts";
import { claimedPorts } from "#shared/registry/queries/database-claims.ts";
import { databaseSteps } from "#shared/databases/plans/plan-dispatch.ts";

let running: RunningDatabases;
beforeEach(async () => {
  running = await RunningDatabases.start();
});
afterEach(() => running[Symbol.asyncDispose]());

const SHOP = { memory: "64M", read_port: 10_002, options: { timeout: 5 } };
const diff = async (databases: object) =>
  (await running.call("POST /muster/v1/manifest/diff", { manifest: { databases } })).json();
const show = async (name: string) => (await running.call(`GET /muster/v1/databases/sets/${name}`)).json();
const issues = async (kind: string): Promise<Issue[]> =>
  (await running.call("GET /muster/v1/issues")).json().issues.filter((one: Issue) => one.kind === kind);

const stageMemory = () =>
  running.submit({ type: "node.update", uuid: "shop-1", cfg: { maxmemory: 2 ** 27, timeout: 5 } });
const stageDeletion = () => running.submit({ type: "replicaset.delete", uuid: SETS.shop.id });
const stageName = (name: string) =>
  running.submit({
    type: "replicaset.update",
    uuid: SETS.cache.id,
    nodes: [{ uuid: "cache-1", master: true }],
    name,
  });

test("apply makes a change that is only staged", async () => {
  await stageMemory();
  expect((await diff({ shop: { ...SHOP, memory: "128M" } })).changes).toMatchObject([
    { name: "shop", fields: [{ field: "memory", from: "64M", to: "128M" }] },
  ]);
});

test("a database whose deletion is staged exists, and keeps its name, its port and its files", async () => {
  await stageDeletion();
  await running.submit({ type: "node.unregister", uuid: "shop-1" });
  expect(await show("shop")).toMatchObject({ replicaset: SETS.shop.id });
  expect((await diff({ shop: SHOP })).changes).toEqual([]);
  expect((await running.call("POST /muster/v1/databases", { name: "shop" })).body).toContain("already used");
  const bdb = { name: "shop", memory_size: 2 ** 26 };
  expect((await running.call("POST /v1/bdbs", bdb)).json()).toMatchObject({ error_code: "db_name_exists" });
  expect([10_001, 20_001].filter((port) => !claimedPorts(running.state).has(port))).toEqual([]);
  expect(whyObsolete(running.state, { uuid: "shop-1", applied: null, follows: null })).toBeNull();
});

test("a staged name is taken, but finds nothing yet", async () => {
  await stageName("next");
  expect((await show("next")).error.code).toBe("not_found");
  expect((await diff({ next: {} })).error.message).toContain("muster topology diff");
  expect((await running.call("POST /muster/v1/databases", { name: "next" })).body).toContain("already used");
});

test("a replica set that was never applied can be shown, but is not exported", async () => {
  await running.stageSet("new", { ...SETS.cache, id: "new-id", fields: { copies: 1 } });
  for (const text of ["new", "new-id", "new-1", "node3.gnt.test:new"])
    expect(await show(text)).toMatchObject({ replicaset: "new-id" });
  expect((await running.cluster.export())["databases"]).not.toHaveProperty("new");
  expect(await issues("topology_staged")).toEqual([]);
  expect(hasStagedChanges(running.state, inClearText)).toBe(true);
});

test("status advises of staged changes until they are applied, without their values", async () => {
  expect(await issues("topology_staged")).toEqual([]);
  await stageMemory();
  await running.submit(
    { type: "node.update", uuid: "shop-2", user: "shop:hunter2" },
    { type: "replicaset.delete", uuid: SETS.legacy.id },
  );
  expect(await issues("topology_staged")).toMatchObject([
    {
      advisory: true,
      summary: "Staged topology changes are not applied: legacy (deletion), shop (maxmemory, logins)",
      command: "muster topology diff",
    },
  ]);
  await running.submit({ type: "config.apply" });
  expect(await issues("topology_staged")).toEqual([]);
});

test.each([[[]], [["--dry-run"]]])(
  "apply %j notes a staged change although it changes nothing",
  async (flags) => {
    await using muster = await CliRunner.start(running.cluster.api, addAllCommands);
    const file = join(muster.directory, "muster.yaml");
    await writeFile(file, JSON.stringify({ databases: { shop: SHOP } }));
    expect(await muster.run("apply", "-f", file, ...flags)).toBe("nothing to change");
    await stageMemory();
    expect(await muster.run("apply", "-f", file, ...flags)).toMatch(
      /shop \(maxmemory\).*`muster topology diff`[^]*nothing to change$/,
    );
  },
);

test("a manifest with only sharding gets the note about staged sharding settings", async () => {
  await running.submit({ type: "sharding.set", bucket_count: 30, application: "-- staged" });
  const { changes, notes } = (
    await running.call("POST /muster/v1/manifest/diff", { manifest: { sharding: { buckets: 30 } } })
  ).json();
  expect({ changes, notes }).toEqual({
    changes: [],
    notes: [expect.stringContaining("sharding (application)")],
  });
});

describe("what muster itself changes in the draft is no staged change:", () => {
  test("a host's new name, which the database shows at once", async () => {
    const [peer = ""] = running.state.members.keys();
    await running.submit({ type: "member.update", peer, name: "first.gnt.test" });
    expect(running.state.nodes.get("shop-1")?.hostname).toBe("first.gnt.test");
    expect(databaseOf(running.state, "shop")?.replicas[0]?.hostname).toBe("first.gnt.test");
    expect(hasStagedChanges(running.state, inClearText)).toBe(false);
  });

  test("another ciphertext of the same login, even without the key", () => {
    const node = running.state.nodes.get("cache-1") ?? expect.unreachable();
    running.state.nodes.set("cache-1", { ...node, user: { sealed: "rotated" } });
    expect(stagedChanges(running.state, inClearText)).toEqual([]);
    const open = (one: RegisteredNode) => ({ ...one, user: node.user }) as DecryptedNode;
    expect(stagedChanges(running.state, open)).toEqual([]);
  });
});

describe("of two databases with one name", () => {
  // The newer UUID sorts first, so that the order of the records does not decide.
  const NEWER = "00000000-0000-4000-8000-000000000000";
  beforeEach(async () => {
    await stageDeletion();
    await running.stageSet(
      "shop",
      { ...SETS.cache, id: NEWER, fields: { copies: 1, port: 10_005 } },
      "second",
    );
    await running.submit({ type: "database.change", uuid: NEWER });
  });

  test("the name means the newer, and the UUID finds the older", async () => {
    expect(await show("shop")).toMatchObject({ replicaset: NEWER });
    expect(await show(SETS.shop.id)).toMatchObject({ name: "shop", port: 10_001 });
    expect(await issues("database_name_shared")).toMatchObject([
      { subject: SETS.shop.id, command: `muster databases change ${SETS.shop.id} --name shop-old` },
    ]);
  });

  test("either can be changed, and renaming the older ends the issue", async () => {
    const view = { registry: running.state, membership: running.cluster.api.membership };
    for (const change of [
      { replicaset: NEWER, read_port: 10_009 },
      { replicaset: SETS.shop.id, name: "shop-old" },
    ])
      expect(databaseSteps(view, { what: "change_database", ...change }).steps[0]).toMatchObject({
        do: "hosts",
      });
    await running.submit({ type: "database.change", uuid: SETS.shop.id, name: "shop-old" });
    expect(await issues("database_name_shared")).toEqual([]);
    expect(await show("shop-old")).toMatchObject({ replicaset: SETS.shop.id });
  });

  test("an export has the newer and notes the older, which pruning keeps", async () => {
    const { manifest, notes } = (await running.call("GET /muster/v1/manifest")).json();
    expect(manifest.databases.shop).toMatchObject({ port: 10_005 });
    expect(notes.join()).toContain(SETS.shop.id);
    const pruned = await running.call("POST /muster/v1/manifest/diff", { manifest, prune: true });
    expect(pruned.json().changes).toEqual([]);
  });
});
