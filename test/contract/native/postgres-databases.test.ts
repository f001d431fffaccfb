import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { advertisedSets } from "#shared/databases/discovery/advertised-sets.ts";
import { cfgAfter } from "#shared/databases/plans/update-replica-set.ts";
import type { EngineInstallation } from "#shared/model/engine-installations.ts";
import { databaseNamed } from "#shared/registry/queries/databases.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { shardsOf } from "#shared/registry/queries/sharding.ts";
import { BOOKWORM, GIB, installation, TRIXIE } from "#test/support/postgres-hosts.ts";
import { RunningDatabases } from "#test/support/running-databases.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";

const ID = "00000000-0000-4000-8000-000000000009";
const NATIVE = "/muster/v1";
const PG15 = [installation("15.14", { extensions: { vector: "0.8.0" } })];

let running: RunningDatabases;
beforeEach(async () => {
  running = await RunningDatabases.start();
  const fields = { memory: GIB / 8, disk: GIB, extensions: ["vector"], version: 15, collation: BOOKWORM };
  await running.stageSet("blog", {
    id: ID,
    engine: "postgres",
    replicas: 2,
    fields: { copies: 2, port: 10_009, promise: "safe" },
    cfg: cfgAfter({ work_mem: "8MB" }, { replicaset: ID, ...fields }, "postgres"),
  });
  await running.submit({ type: "config.apply" });
  install(PG15, PG15, PG15);
});
afterEach(() => running[Symbol.asyncDispose]());

/** Has the three hosts report these installations. The last two have the replicas of `blog`. */
function install(...hosts: readonly (readonly EngineInstallation[])[]): void {
  const { membership } = running.cluster.api;
  for (const [i, { peer }] of membersByUid(running.state).entries()) {
    const { report } = membership.view(peer);
    if (report === null) throw new Error(`${peer} has no report`);
    const { static: fixed, live } = report.facts;
    const storage = live.storage.map((one) => ({ ...one, size: 100 * GIB, free: 100 * GIB }));
    const facts = {
      ...report.facts,
      static: { ...fixed, memory_total: 64 * GIB },
      live: { ...live, memory_free: 64 * GIB, storage },
    };
    const installed = { engines: ["redis", "postgres"], installations: { postgres: hosts[i] ?? [] } };
    membership.receive({ ...report, facts, ...installed });
  }
}

const errorOf = async (request: string, body?: object): Promise<string> =>
  (await running.call(request, body)).json().error?.message ?? "no error";
const dryRun = (databases: object) =>
  running.call(`POST ${NATIVE}/manifest/diff`, { manifest: { databases } });

describe("a manifest", () => {
  test("is exported with fields instead of muster's options, and then changes nothing", async () => {
    const { databases = {} } = await running.cluster.export();
    expect(databases["blog"]).toEqual({
      engine: "postgres",
      replicas: 2,
      durability: "safe",
      memory: "128M",
      disk: "1G",
      extensions: ["vector"],
      version: 15,
      port: 10_009,
      options: { work_mem: "8MB" },
    });
    expect((await dryRun(databases)).json().changes).toEqual([]);
  });

  test("makes a new PostgreSQL safe, like a new Redis", async () => {
    const { changes } = (await dryRun({ a: { engine: "postgres" }, b: {} })).json();
    expect(changes).toMatchObject(
      ["safe", "safe"].map((to) => ({
        fields: expect.arrayContaining([expect.objectContaining({ field: "durability", to })]),
      })),
    );
  });

  const large = { engine: "postgres", disk: "60G" };
  test.each([
    [{ a: { disk: "1G" } }, "databases/a/disk: needs the engine postgres, not redis"],
    [{ a: { engine: "tarantool", extensions: ["vector"] } }, "extensions: needs the engine postgres"],
    [{ a: { engine: "postgresql" } }, "postgres, redis, tarantool"],
    [{ a: { engine: "postgres", disk: "1M" } }, "disk: must be at least 256M"],
    [{ a: { engine: "postgres", extensions: ["a,b"] } }, "extensions"],
    [{ a: { engine: "postgres", extensions: ["postgis"] } }, "install postgresql-15-postgis-3"],
    [{ a: large, b: large }, "its databases already reserve"],
    [{ blog: { version: 17 } }, "version: cannot be changed from 15"],
    [{ blog: { disk: "200G" } }, "too little disk space"],
    [{ blog: { options: { "Muster.Version": 17 } } }, "cannot contain Muster.Version"],
  ])("%j is refused", async (databases, reason) => {
    expect((await dryRun(databases)).json().error?.message).toContain(reason);
  });
});

test.each([
  ["POST /databases", { name: "a", version: 15 }, "version: needs the engine postgres"],
  ["POST /databases", { name: "a", engine: "postgres", memory_mb: 8 }, "memory: must be at least 64M"],
  ["PATCH /databases/sets/shop", { extensions: [] }, "extensions: needs the engine postgres"],
  ["PATCH /databases/sets/blog", { version: 17 }, "version: is not a known field"],
  ["PATCH /databases/sets/blog", { options: { "muster.version": null } }, "cannot contain muster.version"],
])("%s %j is refused", async (request, body, reason) => {
  expect(await errorOf(request.replace(" ", ` ${NATIVE}`), body)).toContain(reason);
});

describe("status", () => {
  const issues = async () =>
    (await running.call(`GET ${NATIVE}/issues`))
      .json<{ issues: { kind: string; summary: string }[] }>()
      .issues.filter(({ kind }) => /^database_(?:lacks|collation|not_replaced)/.test(kind));

  test("does not mind a further major version, but names a missing one or a missing extension", async () => {
    install(PG15, [installation("17.6"), ...PG15], PG15);
    expect(await issues()).toEqual([]);
    install([], [installation("17.6")], [installation("15.14")]);
    expect(await issues()).toMatchObject(
      ["install postgresql-15)", "install postgresql-15-pgvector)"].map((text) => ({
        kind: "database_lacks_package",
        summary: expect.stringContaining(text),
      })),
    );
  });

  test("says why a lost replica is not replaced", async () => {
    const [, lost] = membersByUid(running.state).slice(-2);
    running.state.members.set(lost?.peer ?? "", { ...lost, failedAt: 0 } as Member);
    running.state.masters.set(ID, { replicaset: ID, node: "blog-1", former: null, term: 1 } as Primary);
    install([installation("17.6")], PG15, []);
    expect(await issues()).toContainEqual(
      expect.objectContaining({
        kind: "database_not_replaced",
        summary: expect.stringContaining("does not have postgres 15 (install postgresql-15)"),
      }),
    );
  });

  test("reports a changed collation, even after all hosts have changed", async () => {
    const upgraded = PG15.map((one) => ({ ...one, collation: TRIXIE }));
    for (const second of [PG15, upgraded]) {
      install(PG15, second, upgraded);
      expect(await issues()).toMatchObject([
        { kind: "database_collation_changed", command: "muster databases change blog --accept-collation" },
      ]);
    }
  });
});

describe("the foreign APIs", () => {
  const blog = () => databaseNamed(running.state, "blog");

  test.each(["redis", "orchestrator", "ganeti", "senlin", "cinder"])(
    "%s serves its lists",
    async (dialect) => {
      const { paths } = (await running.call(`GET ${NATIVE}/openapi/${dialect}.json`)).json<{
        paths: Record<string, { get?: object }>;
      }>();
      const lists = Object.keys(paths).filter((path) => paths[path]?.get !== undefined);
      expect(lists).not.toEqual([]);
      for (const path of lists) {
        const id = path.includes("node") ? "blog-1" : ID;
        const url = path.replace("{uid}", String(blog()?.uid)).replaceAll(/\{\w+\}/g, id);
        const { statusCode, body } = await running.call(`GET ${url}`);
        expect(statusCode, `${url}: ${body}`).not.toBe(500);
        expect(body, url).not.toMatch(/muster\.(?:memory|disk|extensions|version|collation)/);
      }
    },
  );

  test("Redis Enterprise, Sentinel and vshard do not know the database", async () => {
    const uid = blog()?.uid;
    expect((await running.call("GET /v1/bdbs")).body).not.toContain("blog");
    for (const request of [`PUT /v1/bdbs/${uid}`, `DELETE /v1/bdbs/${uid}`])
      expect((await running.call(request, { memory_size: GIB })).statusCode, request).toBe(404);
    expect(advertisedSets(running.state, () => true).map(({ name }) => name)).toEqual([
      "cache",
      "legacy",
      "shop",
    ]);
    expect(shardsOf(running.state).map(({ name }) => name)).toEqual(["users"]);
  });

  test.each<[string, object?]>([
    ["PUT /api/v1/registry/node/blog-1", { cfg: { memtx_memory: GIB } }],
    ["DELETE /api/v1/registry/node/blog-1"],
    [`PUT /api/v1/replicaset/${ID}`, { replicaset: [{ uuid: "blog-2", master: true }], promise: "fast" }],
    [`DELETE /api/v1/replicaset/${ID}`],
    [`POST /api/v1/replicaset/${ID}/node`, { instance_uuid: "legacy-1" }],
    ["POST /api/v1/routers", { uuid: "blog-1" }],
    ["POST /api/v1/clean/all?database=blog"],
    ["POST /api/v1/version/1/rollback?database=blog&force=true"],
  ])("the orchestrator refuses %s", async (request, body) => {
    expect((await running.call(request, body)).body).toContain("cannot change blog through the topology");
  });

  test("the orchestrator's reset and rollback leave the database alone", async () => {
    const before = blog();
    for (const path of ["clean/all", "version?force=true", "version/1/rollback?force=true"]) {
      expect((await running.call(`POST /api/v1/${path}`)).statusCode, path).toBe(200);
      expect(blog()).toEqual(before);
    }
  });
});
