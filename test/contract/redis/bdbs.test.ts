import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { Refusal } from "#shared/errors/kinds.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { ADMIN, FakeApi, seedFacts, SELF_PEER, VIEWER } from "#test/support/fakes/fake-api.ts";

// Tests creating and reading databases as Redis Enterprise clients do. Sources: the vendor's reference and "Redis
// Enterprise databases" in the `databases` fact sheet.

const SIZE = 1_073_741_824;
/** The "Example JSON body" for POST /v1/bdbs in the vendor's reference ("Database requests"). */
const MINIMAL_BDB = { name: "test-database", type: "redis", memory_size: SIZE };

let api: FakeApi;
let other: string;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  other = await api.addMember();
  await submitOk({ type: "member.activate", peer: other });
  for (const peer of [SELF_PEER, other]) reportHost(peer);
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

async function submitOk(command: Command): Promise<void> {
  const { result } = await api.registry.submit(command, { by: "agent" });
  expect(result, command.type).toMatchObject({ ok: true });
}

/** Simulates a report from a host that has Redis installed and free memory. */
function reportHost(peer: string, more: object = {}): void {
  const facts = seedFacts();
  facts.live.memory_free = 8 * SIZE;
  api.membership.receive({
    peer,
    name: peer,
    facts,
    apiUrls: [],
    meshAddrs: [],
    engines: ["redis"],
    ...more,
  });
}

async function call(
  method: "GET" | "POST" | "PUT" | "DELETE",
  url: string,
  payload?: object,
  headers = ADMIN,
) {
  const response = await api.app.inject({
    method,
    url,
    headers,
    ...(payload === undefined ? {} : { payload }),
  });
  return { status: response.statusCode, json: response.json() };
}

const post = (body: object, query = "") => call("POST", `/v1/bdbs${query}`, body);

/** Emulates the hosts and the leader: creates the requested replica set and finishes the job. */
async function completeCreation(uid: number, nodes = ["a"]): Promise<void> {
  const job = [...api.registry.state.jobs.values()].at(-1);
  const [step] = job?.ops[0]?.steps ?? [];
  const order = (
    step as { order: { set: { replicaset: string; name: string; memory: number; cfg: object } } }
  ).order;
  await submitOk({ type: "zone.create", name: `zone ${uid}` });
  const { set } = order;
  for (const [i, uuid] of nodes.entries()) {
    const peer = [SELF_PEER, other][i] ?? "";
    await submitOk({ type: "member.update", peer, engines: [{ uuid, name: set.name, engine: "redis" }] });
    const cfg = { ...set.cfg, maxmemory: set.memory };
    const user = "default:old";
    await submitOk({ type: "node.register", uuid, zone_id: 1, uri: `10.0.0.${i + 1}:20000`, cfg, user });
  }
  const members = nodes.map((uuid, i) => ({ uuid, master: i === 0 }));
  const { replicaset: uuid, name } = set;
  await submitOk({ type: "replicaset.create", uuid, uid, name, port: 10_000, nodes: members });
  await submitOk({ type: "config.apply" });
  await finishJob(job?.id ?? 0);
}

async function finishJob(id: number, error: Refusal | null = null): Promise<void> {
  const turn = api.registry.state.jobs.get(id)?.turn ?? 0;
  const step = error === null ? ({ do: "answer", result: {} } as const) : ({ do: "fail", error } as const);
  await submitOk({ type: "job.plans", plans: [{ id, turn, steps: [step], log: [] }], expect: [] });
}

const NO_FREE_PORT: Refusal = {
  kind: "change_refused",
  facts: { what: "make it", reason: "no port is free" },
};

describe("POST /v1/bdbs", () => {
  test("returns a pending database, which GET later reports as active", async () => {
    const made = await post(MINIMAL_BDB);
    const known = {
      ...MINIMAL_BDB,
      uid: 1,
      status: "pending",
      action_uid: "1",
      port: 0,
      replication: false,
      rack_aware: false,
      data_persistence: "aof",
      aof_policy: "appendfsync-every-sec",
      eviction_policy: "volatile-lru",
      shards_count: 1,
      shard_list: [],
      module_list: [],
      sharding: false,
      oss_cluster: false,
      crdt: false,
      bigstore: false,
      tls_mode: "disabled",
      import_status: "idle",
      import_progress: 0,
      export_status: "idle",
      export_progress: 0,
      endpoints: [{ uid: "1:1", dns_name: "10.0.0.1", addr: ["10.0.0.1", "10.0.0.1"], port: 0 }],
    };
    expect([made.status, made.json]).toEqual([200, known]);
    expect((await call("GET", "/v1/bdbs/1")).json).toEqual(known);
    expect((await call("GET", "/v1/bdbs")).json).toEqual([known]);
    await completeCreation(1);
    const { action_uid: _, ...rest } = known;
    const endpoints = [{ ...known.endpoints[0], port: 10_000 }];
    const active = { ...rest, status: "active", port: 10_000, endpoints };
    expect((await call("GET", "/v1/bdbs/1")).json).toEqual(active);
    expect((await call("GET", "/v1/actions/1")).json).toMatchObject({ status: "completed", progress: "100" });
    expect((await post({ ...MINIMAL_BDB, name: "another" })).json.uid).toBe(2);
  });

  test("a database in `safe` mode reports the effective persistence", async () => {
    await post({ ...MINIMAL_BDB, data_persistence: "disabled" });
    await completeCreation(1, ["a", "b"]);
    const [uuid = ""] = api.registry.state.replicaSets.keys();
    const nodes = [{ uuid: "a", master: true }, { uuid: "b" }];
    await submitOk({ type: "replicaset.update", uuid, nodes, promise: "safe" });
    await submitOk({ type: "config.apply" });
    const durable = { data_persistence: "aof", aof_policy: "appendfsync-always" };
    expect((await call("GET", "/v1/bdbs/1")).json).toMatchObject(durable);
    expect((await call("PUT", "/v1/bdbs/1", { name: "renamed" })).json).toMatchObject(durable);
  });

  test("stores the password only encrypted and never returns it", async () => {
    const made = await post({ ...MINIMAL_BDB, authentication_redis_pass: "of-the-script" });
    expect(made.status).toBe(200);
    expect(JSON.stringify([made.json, [...api.registry.state.jobs.values()]])).not.toContain("of-the-script");
    const step = api.registry.state.jobs.get(1)?.ops[0]?.steps[0] as unknown as {
      order: { set: { user: { sealed: string } } };
    };
    const { sealed: ciphertext } = step.order.set.user;
    expect(Buffer.from(ciphertext, "base64url").toString()).toBe("default:of-the-script");
  });

  test.each<[object, object, object]>([
    [{ replication: true }, { memory: SIZE / 2 }, { replication: true, memory_size: SIZE }],
    [{ memory_size: 0 }, { memory: null }, { memory_size: 0 }],
    [{ port: 12_000 }, { port: 12_000 }, { port: 12_000 }],
    [{ uid: 7 }, { uid: 7 }, { uid: 7 }],
    [
      { data_persistence: "disabled" },
      { cfg: { appendonly: "no", save: "", "maxmemory-policy": "volatile-lru" } },
      { data_persistence: "disabled" },
    ],
    [
      { persistence: "aof", aof_policy: "appendfsync-always" },
      { cfg: { appendonly: "yes", save: "", appendfsync: "always", "maxmemory-policy": "volatile-lru" } },
      { data_persistence: "aof", aof_policy: "appendfsync-always" },
    ],
    [
      {
        data_persistence: "snapshot",
        snapshot_policy: [
          { secs: 3600, writes: 1 },
          { secs: 60, writes: 100 },
        ],
        eviction_policy: "noeviction",
      },
      { cfg: { appendonly: "no", save: "3600 1 60 100", "maxmemory-policy": "noeviction" } },
      {
        data_persistence: "snapshot",
        snapshot_policy: [
          { secs: 3600, writes: 1 },
          { secs: 60, writes: 100 },
        ],
        eviction_policy: "noeviction",
      },
    ],
  ])("applies %j", async (more, order, shown) => {
    const made = await post({ ...MINIMAL_BDB, ...more });
    expect([made.status, made.json]).toEqual([200, expect.objectContaining(shown)]);
    expect(api.registry.state.jobs.get(1)?.ops[0]?.steps[0]).toMatchObject({ order: { set: order } });
  });

  test("ignores vendor proxy settings and no-op values", async () => {
    const more = {
      proxy_policy: "single",
      conns: 5,
      sched_policy: "cmp",
      shards_count: 1,
      sharding: false,
      module_list: [],
      oss_cluster: false,
      roles_permissions: [],
      crdt: false,
      bigstore: false,
      replica_sources: [],
      tls_mode: "disabled",
      authentication_redis_pass: null,
    };
    expect((await post({ ...MINIMAL_BDB, ...more })).status).toBe(200);
  });

  test.each<[object, string, number?]>([
    [{ name: undefined }, "missing_db_name"],
    [{ name: "" }, "missing_db_name"],
    [{ name: "a b" }, "config_error", 400],
    [{ memory_size: undefined }, "missing_memory_size"],
    [{ memory_size: 100 }, "config_error", 400],
    [{ memory_size: 2 ** 23, replication: true }, "replication_size_violation"],
    [{ memory_size: 100 * SIZE }, "insufficient_resources"],
    [{ port: 80 }, "port_unavailable"],
    [{ module_list: [{ module_name: "search" }] }, "missing_module"],
    [{ shards_count: 2 }, "invalid_sharding"],
    [{ oss_cluster: true }, "invalid_oss_cluster_configuration"],
    [{ roles_permissions: [{ role_uid: 1, redis_acl_uid: 1 }] }, "redis_acl_unsupported"],
    [{ default_user: false }, "redis_acl_unsupported"],
    [{ crdt: true }, "crdt_not_supported"],
    [{ bigstore: true }, "bigstore_not_supported"],
    [{ type: "memcached" }, "type_not_supported"],
    [{ replica_sources: [{ uri: "redis://a" }] }, "replica_of_not_supported"],
    [{ sync_sources: [{ uri: "redis://a" }] }, "replica_of_not_supported"],
    [{ tls_mode: "enabled" }, "tls_not_supported"],
    [{ ssl: true }, "tls_not_supported"],
    [{ data_internode_encryption: true }, "tls_not_supported"],
    [{ disabled_commands: "FLUSHALL" }, "setting_not_supported"],
    [{ use_nodes: ["1"] }, "setting_not_supported"],
    [{ avoid_nodes: ["1"] }, "setting_not_supported"],
    [{ backup: true }, "setting_not_supported"],
    [{ data_persistence: "snapshot" }, "invalid_data_persistence"],
    [{ data_persistence: "aof", persistence: "disabled" }, "invalid_data_persistence"],
    [{ rack_aware: true }, "not_rack_aware"],
  ])("%j returns %s and creates nothing", async (more, code, status = 406) => {
    for (const query of ["", "?dry_run"]) {
      const refused = await post({ ...MINIMAL_BDB, ...more }, query);
      expect([refused.status, refused.json.error_code]).toEqual([status, code]);
    }
    expect(api.registry.state.jobs.size).toBe(0);
    expect((await post(MINIMAL_BDB)).json.uid, "no uid is spent").toBe(1);
  });

  test("names the unsuitable hosts if too few can hold a replica", async () => {
    reportHost(other, { engines: [] });
    const refused = await post({ ...MINIMAL_BDB, replication: true });
    expect([refused.status, refused.json.error_code]).toEqual([406, "invalid_replication"]);
    expect(refused.json.description).toContain("host-2 does not have redis (install redis-server)");
  });

  test("rack_aware requires replicas in different racks", async () => {
    const rack = (peer: string, rack_id: string) => submitOk({ type: "member.configure", peer, rack_id });
    await rack(SELF_PEER, "r1");
    await rack(other, "r1");
    const third = await api.addMember("12D3KooWThird", "host-3");
    await submitOk({ type: "member.activate", peer: third });
    await rack(third, "r2");
    await submitOk({ type: "cluster.configure", rack_aware: true });
    const spec = { ...MINIMAL_BDB, rack_aware: true, replication: true };
    expect((await post({ ...spec, replication: false })).json.error_code).toBe("rack_awareness_violation");
    expect(await post(spec)).toMatchObject({ status: 406, json: { error_code: "rack_awareness_violation" } });
    reportHost(third);
    expect(await post(spec)).toMatchObject({ status: 200, json: { rack_aware: true } });
    await completeCreation(1, ["a", "b"]);
    const placed = (await call("GET", "/v1/bdbs/1")).json;
    expect(placed.rack_aware, "these two were put into one by hand").toBe(false);
    const moved = await call("PUT", "/v1/bdbs/1", { rack_aware: true });
    expect(moved).toMatchObject({ status: 406, json: { error_code: "rack_awareness_violation" } });
  });

  test("waits for host reports right after bootstrap", async () => {
    const [{ addedAt } = { addedAt: 0 }] = api.registry.state.members.values();
    api.clock.jumpWall(addedAt - api.clock.now());
    api.membership.views.delete(other);
    const statuses: number[] = [];
    const startCreate = (name: string) =>
      void post({ ...MINIMAL_BDB, name, replication: true }).then(({ status }) => statuses.push(status));
    const waitForStatuses = (all: readonly number[], everyMs: number) =>
      vi.waitFor(async () => {
        await api.clock.advance(everyMs);
        expect(statuses).toEqual(all);
      });
    const sleep = vi.spyOn(api.clock, "sleep");
    startCreate("a");
    await vi.waitFor(() => expect(sleep).toHaveBeenCalled());
    await api.clock.advance(200);
    expect(statuses).toEqual([]);
    reportHost(other);
    await waitForStatuses([200], 100);
    api.membership.views.delete(other);
    startCreate("b");
    await waitForStatuses([200, 406], 5000);
  });

  test("rejects a duplicate uid, name or port", async () => {
    expect((await post({ ...MINIMAL_BDB, uid: 3, port: 12_000 })).json.uid).toBe(3);
    await completeCreation(3);
    const codes = [{ uid: 3, name: "b" }, {}, { name: "b", port: 10_000 }].map(async (more) => {
      const { status, json } = await post({ ...MINIMAL_BDB, ...more });
      return `${status} ${json.error_code}`;
    });
    expect(await Promise.all(codes)).toEqual([
      "409 uid_exists",
      "409 db_name_exists",
      "406 port_unavailable",
    ]);
  });

  test("a dry run returns the database without creating it", async () => {
    for (const path of ["/v1/bdbs?dry_run", "/v1/bdbs?dry_run=true", "/v1/bdbs/dry-run"]) {
      const reply = await call("POST", path, MINIMAL_BDB);
      expect([reply.status, reply.json.name, reply.json.action_uid]).toEqual([
        200,
        MINIMAL_BDB.name,
        undefined,
      ]);
    }
    expect((await call("GET", "/v1/bdbs")).json).toEqual([]);
  });

  test("creation-failed is reported until the database is deleted or its name is reused", async () => {
    await post(MINIMAL_BDB);
    await finishJob(1, NO_FREE_PORT);
    expect((await call("GET", "/v1/bdbs/1")).json).toMatchObject({ status: "creation-failed" });
    const failed = { status: "failed", error: "cannot make it: no port is free" };
    expect((await call("GET", "/v1/actions/1")).json).toMatchObject(failed);
    expect(await call("DELETE", "/v1/bdbs/1")).toEqual({ status: 200, json: {} });
    expect(await call("GET", "/v1/bdbs/1")).toMatchObject({
      status: 404,
      json: { error_code: "db_not_found" },
    });
    await post(MINIMAL_BDB);
    await finishJob(3, NO_FREE_PORT);
    await post(MINIMAL_BDB);
    expect((await call("GET", "/v1/bdbs?fields=uid,status")).json).toEqual([{ uid: 3, status: "pending" }]);
  });
});

describe("PUT /v1/bdbs/{uid}", () => {
  const put = (body: object, query = "") => call("PUT", `/v1/bdbs/1${query}`, body);
  const orders = () => [...api.registry.state.jobs.values()].at(-1)?.ops[0]?.steps ?? [];

  beforeEach(async () => {
    await post({ ...MINIMAL_BDB, data_persistence: "disabled" });
    await completeCreation(1);
  });

  // The "Example JSON body" for PUT in the vendor's reference ("Database requests").
  test("enables replication and AOF, with memory_size covering primary and replica", async () => {
    const changed = await put({ replication: true, data_persistence: "aof" });
    expect([changed.status, changed.json]).toEqual([
      200,
      expect.objectContaining({
        uid: 1,
        replication: true,
        data_persistence: "aof",
        memory_size: SIZE,
        status: "active-change-pending",
        action_uid: "2",
      }),
    ]);
    expect(orders()).toMatchObject([
      { order: { what: "change_database", memory: SIZE / 2, options: { appendonly: "yes" } } },
      { order: { what: "scale_database", count: 2 } },
    ]);
    expect((await call("GET", "/v1/bdbs/1")).json.status).toBe("active-change-pending");
    expect(await put({ name: "b" })).toMatchObject({ status: 409, json: { error_code: "busy" } });
  });

  test("sending back the GET response changes nothing", async () => {
    const { json } = await call("GET", "/v1/bdbs/1");
    expect(await put(json)).toEqual({ status: 200, json });
    expect(api.registry.state.jobs.size).toBe(1);
  });

  test("changes name, port, memory limit and eviction policy, except in a dry run", async () => {
    const spec = { name: "b", port: 12_000, memory_size: SIZE / 4, eviction_policy: "allkeys-lru" };
    expect(await put(spec, "?dry_run")).toMatchObject({ status: 200, json: { ...spec, status: "active" } });
    expect(api.registry.state.jobs.size).toBe(1);
    expect(await put(spec)).toMatchObject({ status: 200, json: spec });
    const options = { "maxmemory-policy": "allkeys-lru" };
    const order = { what: "change_database", name: "b", port: 12_000, memory: SIZE / 4, options };
    expect(orders()).toMatchObject([{ order }]);
  });

  test("rejects a memory limit below current usage, including after adding a replica", async () => {
    const counts = { memory: (SIZE / 8) * 5 };
    const report = { counts } as unknown as EngineReport;
    api.databases.set(SELF_PEER, [{ uuid: "a", applied: 1, error: null, report }]);
    expect((await put({ replication: true })).json.error_code).toBe("replication_size_violation");
    expect((await put({ memory_size: SIZE / 2 })).json.error_code).toBe("insufficient_resources");
    expect(api.registry.state.jobs.size).toBe(1);
    expect((await put({ replication: true, memory_size: 2 * SIZE })).status).toBe(200);
  });

  test("sets the default user's password through a change job", async () => {
    expect((await put({ authentication_redis_pass: "new" })).status).toBe(200);
    expect(api.registry.state.nodes.get("a")?.user).toBe("default:old");
    const user = { sealed: Buffer.from("default:new").toString("base64url") };
    expect(orders()).toMatchObject([{ order: { what: "change_database", user } }]);
  });

  test.each<[object, string, number?]>([
    [{ uid: 2 }, "setting_not_supported"],
    [{ port: 80 }, "port_unavailable"],
    [{ memory_size: 5 }, "config_error", 400],
    [{ memory_size: 100 * SIZE }, "change_refused"],
    [{ shards_count: 3 }, "invalid_sharding"],
    [{ rack_aware: true }, "not_rack_aware"],
    [{ data_persistence: "snapshot" }, "invalid_data_persistence"],
  ])("%j: %s", async (body, code, status = 406) => {
    const refused = await put(body);
    expect([refused.status, refused.json.error_code]).toEqual([status, code]);
    expect(api.registry.state.jobs.size).toBe(1);
  });
});

describe("a database", () => {
  test("is listed with its actual settings even if created through another API", async () => {
    const engines = [{ uuid: "db", name: "shop", engine: "redis" as const }];
    await submitOk({ type: "member.update", peer: other, engines });
    await submitOk({ type: "zone.create", name: "a" });
    const cfg = { maxmemory: "100mb", appendonly: false };
    await submitOk({ type: "node.register", uuid: "db", zone_id: 1, uri: "10.0.0.2:6379", cfg });
    await submitOk({ type: "replicaset.create", uuid: "set", nodes: [{ uuid: "db", master: true }] });
    const [shown, ...others] = (await call("GET", "/v1/bdbs")).json;
    expect(others).toEqual([]);
    expect(shown).toMatchObject({
      uid: 1,
      name: "set",
      status: "active",
      memory_size: 100 * 2 ** 20,
      data_persistence: "snapshot",
      eviction_policy: "noeviction",
      endpoints: [{ uid: "1:1", dns_name: "10.0.0.2", addr: ["10.0.0.2"], port: 6379 }],
    });
  });

  test("lists the addresses of its proxy hosts, preferring external ones", async () => {
    await post(MINIMAL_BDB);
    await completeCreation(1);
    await submitOk({ type: "member.configure", peer: SELF_PEER, external_addrs: ["192.0.2.1"] });
    const addresses = async () => (await call("GET", "/v1/bdbs/1")).json.endpoints[0].addr;
    expect(await addresses()).toEqual(["192.0.2.1", "10.0.0.1"]);
    reportHost(other, { closedPorts: [{ port: 10_000, reason: "another program has it" }] });
    expect(await addresses()).toEqual(["192.0.2.1"]);
  });

  test("returns 409 for DELETE while a job is running on it", async () => {
    await post(MINIMAL_BDB);
    const busy = { status: 409, json: { error_code: "busy" } };
    expect(await call("DELETE", "/v1/bdbs/1")).toMatchObject(busy);
    await completeCreation(1);
    expect(await call("DELETE", "/v1/bdbs/1")).toEqual({ status: 200, json: {} });
    expect((await call("GET", "/v1/bdbs/1")).json).toMatchObject({
      status: "delete-pending",
      action_uid: "2",
    });
    expect(await call("DELETE", "/v1/bdbs/1")).toMatchObject(busy);
    const [uuid = ""] = api.registry.state.replicaSets.keys();
    await submitOk({ type: "replicaset.delete", uuid });
    await submitOk({ type: "config.apply" });
    expect((await call("GET", "/v1/bdbs/1")).json).toMatchObject({ status: "delete-pending" });
    // The database is deleted even if its final backup fails.
    const outcome = { ok: false as const, error: NO_FREE_PORT };
    await submitOk({ type: "job.report", id: 2, turn: 1, task: 0, log: [], outcome });
    await finishJob(2);
    expect((await call("GET", "/v1/bdbs/1")).status).toBe(404);
  });

  test("reserves its name during creation, so a retry creates no duplicate", async () => {
    await post(MINIMAL_BDB);
    expect(await post(MINIMAL_BDB)).toMatchObject({ status: 409, json: { error_code: "db_name_exists" } });
  });

  test("availability returns 200 while it accepts writes, otherwise 503", async () => {
    const getAvailability = () =>
      call("GET", "/v1/bdbs/1/availability?extend_check=lag&availability_lag_tolerance_ms=100");
    expect(await getAvailability()).toMatchObject({ status: 404, json: { error_code: "db_not_found" } });
    await post(MINIMAL_BDB);
    expect(await getAvailability()).toMatchObject({ status: 503, json: { error_code: "bdb_unavailable" } });
    await completeCreation(1);
    expect((await getAvailability()).status).toBe(503);
    const [replicaset = ""] = api.registry.state.replicaSets.keys();
    await submitOk({ type: "master.grant", replicaset, term: 0, node: "a", position: null, version: 1 });
    const { term = 0 } = api.registry.state.masters.get(replicaset) ?? {};
    await submitOk({ type: "master.writes", replicaset, term });
    expect(await getAvailability()).toEqual({ status: 200, json: {} });
    const here = () => call("GET", "/v1/local/bdbs/1/endpoint/availability");
    expect(await here()).toEqual({ status: 200, json: {} });
    reportHost(SELF_PEER, { closedPorts: [{ port: 10_000, reason: "another program has it" }] });
    expect(await here()).toMatchObject({ status: 503, json: { error_code: "bdb_endpoint_unavailable" } });
    api.registry.quorum = false;
    expect(await getAvailability()).toMatchObject({ status: 503, json: { error_code: "no_quorum" } });
  });

  test("stats come from the primary and are averaged over its uptime", async () => {
    await post(MINIMAL_BDB);
    expect(await call("GET", "/v1/bdbs/stats/1")).toMatchObject({ json: { error_code: "bdb_not_active" } });
    await completeCreation(1);
    expect(await call("GET", "/v1/bdbs/stats/1")).toMatchObject({ json: { error_code: "bdb_unavailable" } });
    const counts = {
      keys: 3,
      memory: 4096,
      requests: 100,
      hits: 30,
      misses: 10,
      evicted: 0,
      expired: 5,
      received: 1000,
      sent: 2000,
    };
    const report = { counts, connections: 2, requestsPerSecond: 7, uptimeS: 10 } as unknown as EngineReport;
    api.databases.set(SELF_PEER, [{ uuid: "a", applied: 1, error: null, report }]);
    const stats = {
      stime: expect.stringMatching(/^\d{4}-.*Z$/),
      etime: expect.stringMatching(/^\d{4}-.*Z$/),
      conns: 2,
      no_of_keys: 3,
      used_memory: 4096,
      instantaneous_ops_per_sec: 7,
      total_req: 10,
      read_hits: 3,
      read_misses: 1,
      write_hits: 0,
      write_misses: 0,
      evicted_objects: 0,
      expired_objects: 0.5,
      ingress_bytes: 100,
      egress_bytes: 200,
    };
    expect((await call("GET", "/v1/bdbs/stats/last")).json).toEqual({ 1: stats });
    expect((await call("GET", "/v1/bdbs/stats/last/1")).json).toEqual({ 1: stats });
    expect((await call("GET", "/v1/bdbs/stats")).json).toEqual([{ uid: 1, intervals: [stats] }]);
    expect((await call("GET", "/v1/bdbs/stats/1")).json).toEqual({ uid: 1, intervals: [stats] });
    const some = (await call("GET", "/v1/bdbs/stats/last?metrics=no_of_keys,used_memory")).json;
    expect(Object.keys(some[1]).toSorted()).toEqual(["etime", "no_of_keys", "stime", "used_memory"]);
  });
});

test("/v1/actions exposes database jobs", async () => {
  await post(MINIMAL_BDB);
  const action = {
    action_uid: "1",
    name: "SMCreateBDB",
    status: "running",
    progress: "0",
    object_name: "bdb:1",
    start_time: expect.any(String),
  };
  expect((await call("GET", "/v1/actions/1")).json).toEqual(action);
  expect((await call("GET", "/v1/actions/bdb/1")).json).toEqual([action]);
  expect(await call("GET", "/v1/actions/9")).toMatchObject({
    status: 404,
    json: { error_code: "not_found" },
  });
});

test("/v1/modules is empty", async () => {
  expect(await call("GET", "/v1/modules")).toEqual({ status: 200, json: [] });
});

test("viewers can read but not write", async () => {
  await api.addViewer();
  await post(MINIMAL_BDB);
  for (const path of ["/v1/bdbs", "/v1/bdbs/1", "/v1/actions/1", "/v1/modules", "/v1/bdbs/stats/last"])
    expect((await call("GET", path, undefined, VIEWER)).status).toBe(200);
  expect((await call("POST", "/v1/bdbs", MINIMAL_BDB, VIEWER)).status).toBe(403);
  expect((await call("DELETE", "/v1/bdbs/1", undefined, VIEWER)).status).toBe(403);
});
