import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import type { InjectOptions } from "fastify";
import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { databaseLifecycleCommands } from "#agent/cli/databases/database-lifecycle.ts";
import { shardingCommands } from "#agent/cli/sharding/sharding.ts";
import { routerCommands } from "#agent/cli/sharding/vshard-routers.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { SenlinFixture } from "#test/contract/senlin/senlin-fixture.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN, SELF_PEER } from "#test/support/fakes/fake-api.ts";
import { shardReport } from "#test/support/sharding/shard-reports.ts";

// Two managed shards, a and b, and a database c without a role. Each has one node of its name.

const NAMES = ["a", "b", "c"];
const uuidOf = (name: string) => `00000000-0000-4000-8000-00000000000${name}`;
const APPLY = "POST /api/v1/version";

let api: SenlinFixture;

async function submit(...commands: readonly Command[]): Promise<void> {
  for (const command of commands)
    expect((await api.registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
}

function call(request: string, payload?: object) {
  const [method, url] = request.split(" ") as [NonNullable<InjectOptions["method"]>, string];
  return api.app.inject({ method, url, headers: ADMIN, ...(payload && { payload }) });
}

function report(...reports: readonly (EngineReport | null)[]): void {
  api.databases.set(
    SELF_PEER,
    NAMES.map((uuid, i) => ({ uuid, applied: 1, error: null, report: reports[i] ?? null })),
  );
}

const stage = (name: string, fields: object) =>
  call(`PUT /api/v1/replicaset/${uuidOf(name)}`, { replicaset: [{ uuid: name, master: true }], ...fields });

const startCli = () =>
  CliRunner.start(api, (program) => {
    shardingCommands(program);
    routerCommands(program);
    databaseLifecycleCommands(program);
    program.commands.find((command) => command.name() === "delete")?.option("--yes");
  });

beforeEach(async () => {
  api = await SenlinFixture.started();
  const engines = NAMES.map((uuid) => ({ uuid, name: uuid, engine: "tarantool" as const }));
  await submit({ type: "member.update", peer: SELF_PEER, engines }, { type: "zone.create", name: "default" });
  for (const name of NAMES)
    await submit(
      { type: "node.register", uuid: name, zone_id: 1, uri: `${name}:1`, cfg: {} },
      {
        type: "replicaset.create",
        uuid: uuidOf(name),
        name,
        copies: 1,
        nodes: [{ uuid: name, master: true }],
        ...(name !== "c" && { sharding: "shard" }),
      },
    );
  await submit(
    { type: "config.apply" },
    { type: "sharding.set", bucket_count: 30 },
    { type: "config.apply" },
  );
  await submit({ type: "sharding.bootstrap", version: 2, ranges: [] });
  report(shardReport(1, 15), shardReport(16, 30), shardReport(11, 20));
});
afterEach(() => api[Symbol.asyncDispose]());

test("weights and the rebalancer's options are kept, and some shard must have a weight", async () => {
  const sharding = { [uuidOf("a")]: { weight: "0" } };
  await call("POST /api/v1/sharding/cfg", {
    rebalancer_max_sending: "5",
    sharding,
    application: "-- secret",
  });
  await call("POST /api/v1/sharding/cfg", { rebalancer_mode: "off" });
  await stage("b", { weight: 2.5 });
  await stage("b", {});
  const shown = await call("GET /api/v1/sharding/cfg");
  expect(shown.json().data).toMatchObject({
    rebalancer_max_sending: 5,
    rebalancer_mode: "off",
    sharding: { [uuidOf("a")]: { weight: 0 }, [uuidOf("b")]: { weight: 2.5 } },
  });
  expect(shown.body + (await call("GET /muster/v1/audit")).body).not.toContain("-- secret");
  expect((await call("POST /api/v1/sharding/cfg", { rebalancer_max_sending: 16 })).statusCode).toBe(400);
  await stage("b", { weight: 0 });
  expect((await call(APPLY)).body).toContain("must be above 0 for at least one shard");
});

test("a new Tarantool database is not refused because of sharding, but a backup cannot start as a shard", async () => {
  const create = (fields: object) => call("POST /muster/v1/databases", { name: "new", ...fields });
  expect((await create({ sharding: "shard", from: "a" })).body).toContain("could be doubled");
  const { job } = (await create({ engine: "tarantool" })).json();
  await api.settle();
  expect((await call(`GET /muster/v1/jobs/${job}`)).body).toContain("too few hosts can run a replica");
});

describe("force is needed", () => {
  test.each<[string, string, object?]>([
    ["DELETE /muster/v1/databases/sets/a", "Shard a holds 15 buckets"],
    ["POST /api/v1/version/1/rollback", "Shard b holds 15 buckets"],
    ["PATCH /muster/v1/databases/sets/a", "Shard a holds 15 buckets", { sharding: "router" }],
    [
      "PATCH /muster/v1/databases/sets/c",
      "holds 10 of the buckets that other shards hold",
      { sharding: "shard" },
    ],
    [
      "POST /muster/v1/manifest/apply",
      "Shard a holds 15 buckets",
      { manifest: { databases: {} }, prune: true },
    ],
  ])("for %s", async (request, loss, body) => {
    const { statusCode, body: text } = await call(request, body);
    expect([statusCode, text]).toEqual([409, expect.stringContaining(loss)]);
    expect((await call(`${request}?force=true`, body)).statusCode).toBeLessThan(300);
  });

  test.each([
    ["silent", 0, null, 409],
    ["empty, but may receive buckets", 1, shardReport(), 409],
    ["sending its last bucket", 0, shardReport(1, 0, { sending: 1 }), 409],
    ["drained", 0, shardReport(), 200],
  ])("unless a removed shard is drained: it is %s", async (_, weight, own, status) => {
    await stage("a", { weight });
    await call(APPLY);
    report(own, shardReport(1, 30));
    await stage("a", { sharding: "none" });
    expect((await call(APPLY)).statusCode).toBe(status);
  });

  test("not for a shard that brings back missing buckets", async () => {
    report(shardReport(1, 10), shardReport(21, 30), shardReport(11, 20));
    await stage("c", { sharding: "shard" });
    expect((await call(APPLY)).statusCode).toBe(200);
  });
});

test("an export keeps roles and weights", async () => {
  await stage("a", { weight: 2 });
  await submit({ type: "config.apply" });
  const { databases } = (await call("GET /muster/v1/manifest")).json().manifest;
  expect(databases.a).toMatchObject({ sharding: "shard", weight: 2 });
  expect(databases.c).not.toHaveProperty("sharding");
});

describe("the CLI", () => {
  test("shows buckets and faulty routers, and takes --yes for no force", async () => {
    await using muster = await startCli();
    report(shardReport(1, 20), shardReport(16, 30), shardReport());
    await submit({ type: "router.assign", uuid: "c" }, { type: "config.apply" });
    expect(await muster.run("sharding")).toMatch(/^a +1 +20 +15 [^]*more than one shard: 5/m);
    expect(await muster.run("routers")).toMatch(/ faulty [^]*does not run vshard/);
    await expect(muster.run("delete", "a", "--yes")).rejects.toThrow("muster sharding drain a");
  });

  test("reads the application in any common encoding, and removes it only on request", async () => {
    await using muster = await startCli();
    const file = join(muster.directory, "shop.lua");
    await writeFile(file, "\uFEFFname = 'Käse'", "utf16le");
    await muster.run("sharding", "set", "--application", file, "--max-receiving", "7");
    expect(api.registry.state.shardings.get("default")).toMatchObject({
      application: "name = 'Käse'",
      rebalancer: { rebalancer_max_receiving: 7 },
    });
    await call(APPLY);
    await writeFile(file, "");
    await expect(muster.run("sharding", "set", "--application", file)).rejects.toThrow("is empty");
    await muster.run("sharding", "set", "--no-application");
    expect((await call(APPLY)).body).toMatch(/application is removed.*--force/);
  });

  test("ends a drain when the shard is empty, or names what it waits for", async () => {
    await using muster = await startCli();
    const drain = (...words: string[]) => muster.run("sharding", "drain", ...words);
    await expect(drain("c")).rejects.toThrow("not a shard");
    await stage("a", { weight: 0 });
    await call(APPLY);
    report(shardReport(1, 2, { pinned: 2 }), shardReport(3, 30));
    await expect(drain("a")).rejects.toThrow("pinned buckets cannot move");
    report(shardReport(1, 2), null);
    await expect(drain("a", "--stall-timeout", "1")).rejects.toThrow(
      "buckets left: 2; shard b: it has no writable primary",
    );
    report(shardReport(), shardReport(1, 30));
    expect(await drain("a")).toContain("shard a is drained");
  });
});
