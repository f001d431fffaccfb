import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { ADMIN, FakeApi, seedFacts, VIEWER } from "#test/support/fakes/fake-api.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";

// Tests members as Redis Enterprise nodes, which clients query after bootstrap. Source: "calls that clients make next"
// in the `redis-bootstrap` fact sheet.

let api: FakeApi;
let other: string;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  other = await api.addMember();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

function get(url: string, headers: Record<string, string> = ADMIN) {
  return api.app.inject({ method: "GET", url, headers });
}

function put(url: string, payload: object, headers: Record<string, string> = ADMIN) {
  return api.app.inject({ method: "PUT", url, payload, headers });
}

async function activate(): Promise<void> {
  await api.registry.submit({ type: "member.activate", peer: other }, { by: "agent" });
}

/** Simulates a gossip report from the second host, which has twice the memory. */
function reportOtherHost(): void {
  const facts = seedFacts();
  facts.static.memory_total *= 2;
  api.membership.receive({ peer: other, name: "host-2", facts, apiUrls: [], meshAddrs: [] });
}

function markOtherHostDead(): void {
  api.membership.views.set(other, { ...api.membership.view(other), liveness: "dead" });
}

const OWN = {
  uid: 1,
  status: "active",
  addr: "10.0.0.1",
  external_addr: [],
  accept_servers: true,
  rack_id: "",
  second_rack_id: "",
  software_version: SOFTWARE_VERSION,
  use_internal_ipv6: false,
  bigstore_enabled: false,
  max_listeners: 100,
  max_redis_servers: 100,
  max_redis_forks: -1,
  max_slave_full_syncs: -1,
  architecture: "x64",
  cores: 2,
  total_memory: 25_309_478_912,
  uptime: 50_278,
  os_version: "Ubuntu 14.04 LTS",
  os_family: "debian",
  os_name: "ubuntu",
  os_semantic_version: "14.04",
  persistent_storage_path: "/var/opt/redislabs/persist/redis",
  persistent_storage_size: 1_068_393_330_278,
  ephemeral_storage_path: "/var/opt/redislabs/tmp",
  ephemeral_storage_size: 1_068_393_330_278,
  supported_database_versions: [],
  shard_count: 0,
  ram_shard_count: 0,
  flash_shard_count: 0,
  shard_list: [],
};

describe("GET /v1/nodes", () => {
  test("lists all members by uid with their details", async () => {
    await activate();
    reportOtherHost();
    const response = await get("/v1/nodes");
    expect([response.statusCode, response.json()]).toEqual([
      200,
      [OWN, { ...OWN, uid: 2, total_memory: 2 * OWN.total_memory }],
    ]);
  });

  test("/v1/nodes/{uid} returns one node", async () => {
    expect((await get("/v1/nodes/1")).json()).toEqual(OWN);
  });

  test.each(["9", "x", "01", "1.0", "-1"])("the uid %s returns 404 node_not_found", async (uid) => {
    for (const path of [`/v1/nodes/${uid}`, `/v1/nodes/${uid}/status`, `/v1/nodes/check/${uid}`]) {
      const response = await get(path);
      expect([response.statusCode, response.json().error_code]).toEqual([404, "node_not_found"]);
    }
    expect((await put(`/v1/nodes/${uid}`, {})).json().error_code).toBe("node_not_found");
  });

  test("falls back to registry data for a host that has not reported", async () => {
    await api.registry.submit({ type: "member.update", peer: other, memory_bytes: 4096 }, { by: "agent" });
    const node = (await get("/v1/nodes/2")).json();
    expect(node).toMatchObject({ uid: 2, addr: "10.0.0.1", total_memory: 4096 });
    expect(node).not.toHaveProperty("cores");
  });

  test("status is provisioning, then active, and down when dead or marked failed", async () => {
    const status = async (): Promise<unknown> => (await get("/v1/nodes/2")).json().status;
    expect(await status()).toBe("provisioning");
    await activate();
    expect(await status()).toBe("down");
    reportOtherHost();
    expect(await status()).toBe("active");
    markOtherHostDead();
    expect(await status()).toBe("down");
    reportOtherHost();
    await api.registry.submit({ type: "member.set_failed", peer: other, failed: true }, { by: "agent" });
    expect(await status()).toBe("down");
  });

  test("needs no quorum", async () => {
    api.registry.quorum = false;
    expect((await get("/v1/nodes")).statusCode).toBe(200);
    expect((await put("/v1/nodes/1", { accept_servers: false })).json().error_code).toBe("quorum_lost");
  });
});

describe("PUT /v1/nodes/{uid}", () => {
  test("updates the writable fields and returns the node", async () => {
    const changes = {
      external_addr: ["1.2.3.4", "2001:db8::1"],
      accept_servers: false,
      max_listeners: 7,
      max_redis_servers: 8,
      rack_id: "r1",
      second_rack_id: "s1",
    };
    const response = await put("/v1/nodes/1", { ...changes, recovery_path: "/r", unknown: 1 });
    expect([response.statusCode, response.json()]).toEqual([200, { ...OWN, ...changes }]);
    expect((await get("/v1/nodes/1")).json()).toEqual({ ...OWN, ...changes });
  });

  test("rack_id can be set only once", async () => {
    expect((await put("/v1/nodes/1", { rack_id: "r1" })).statusCode).toBe(200);
    expect((await put("/v1/nodes/1", { rack_id: "R1" })).json().rack_id).toBe("r1");
    expect((await put("/v1/nodes/1", { rack_id: "" })).json().rack_id).toBe("r1");
    const again = await put("/v1/nodes/1", { rack_id: "r2" });
    expect([again.statusCode, again.json().error_code]).toEqual([406, "node_already_has_rack_id"]);
  });

  test("addr can be changed only while the node is down", async () => {
    await activate();
    reportOtherHost();
    const online = await put("/v1/nodes/2", { addr: "10.0.0.22" });
    expect([online.statusCode, online.json().error_code]).toEqual([406, "node_not_offline"]);
    expect(online.json().error_details.field).toBe("addr");
    expect((await put("/v1/nodes/2", { addr: "10.0.0.1" })).statusCode).toBe(200);
    markOtherHostDead();
    expect((await put("/v1/nodes/2", { addr: "10.0.0.22" })).json().addr).toBe("10.0.0.22");
  });

  test.each([
    ["accept_servers", "yes"],
    ["max_listeners", "5"],
    ["max_listeners", -1],
    ["max_redis_servers", 1.5],
    ["external_addr", "1.2.3.4"],
    ["external_addr", ["host"]],
    ["external_addr", ["1.2.3.4:80"]],
    ["external_addr", ["1.2.3.256"]],
    ["external_addr", ["1::2::3"]],
    ["external_addr", ["1:2:3:4:5:6:7:8:9"]],
    ["addr", "nowhere"],
    ["rack_id", "a.b"],
    ["rack_id", 1],
    ["second_rack_id", "1a"],
  ])("%s of %j: 400", async (field, value) => {
    const response = await put("/v1/nodes/1", { [field]: value });
    expect([response.statusCode, response.json().error_code, response.json().error_details.field]).toEqual([
      400,
      "config_error",
      field,
    ]);
  });

  test.each(["::", "::1", "1::", "1:2:3:4:5:6:7:8", "::ffff:1.2.3.4", "64:ff9b::192.0.2.33", "0.0.0.0"])(
    "accepts the address %s",
    async (address) => {
      const response = await put("/v1/nodes/1", { external_addr: [address] });
      expect(response.json().external_addr).toEqual([address]);
    },
  );

  test("requires an administrator", async () => {
    await api.addViewer();
    expect((await get("/v1/nodes", VIEWER)).statusCode).toBe(200);
    expect((await put("/v1/nodes/1", { rack_id: "r1" }, VIEWER)).statusCode).toBe(403);
    expect((await put("/v1/nodes/1", { rack_id: "r1" }, {})).statusCode).toBe(401);
  });
});

describe("GET /v1/nodes/status", () => {
  const OWN_STATUS = {
    hostname: "host-1.example",
    addr: "10.0.0.1",
    role: "master",
    node_status: "active",
    software_version: SOFTWARE_VERSION,
    cores: 2,
    total_memory: 25_309_478_912,
    free_ram: 1_000_000_000,
    rack_id: "",
    master_shards: [],
    slave_shards: [],
    node_overbooking_depth: 0,
  };

  test("returns a map by uid, with role `master` for the leader", async () => {
    const response = await get("/v1/nodes/status");
    expect(response.json()["1"]).toEqual(OWN_STATUS);
    expect(response.json()["2"]).toMatchObject({
      hostname: "host-2",
      role: "slave",
      node_status: "provisioning",
    });
    expect(Object.keys(response.json())).toEqual(["1", "2"]);
  });

  test("/v1/nodes/{uid}/status returns one node's status", async () => {
    expect((await get("/v1/nodes/1/status")).json()).toEqual(OWN_STATUS);
    api.registry.quorum = false;
    expect((await get("/v1/nodes/1/status")).json().role).toBe("slave");
  });
});

describe("checks", () => {
  test("the cluster check passes only with all members alive and a known leader", async () => {
    const joining = (await get("/v1/cluster/check")).json();
    expect(joining).toEqual({
      cluster_test_result: false,
      nodes: [
        { node_uid: "1", result: true },
        { node_uid: "2", result: false, error: "the node is still joining" },
      ],
    });
    await activate();
    reportOtherHost();
    const healthy = {
      cluster_test_result: true,
      nodes: [
        { node_uid: "1", result: true },
        { node_uid: "2", result: true },
      ],
    };
    expect((await get("/v1/cluster/check")).json()).toEqual(healthy);
    api.registry.quorum = false;
    const leaderless = (await get("/v1/cluster/check")).json();
    expect(leaderless).toMatchObject({ ...healthy, cluster_test_result: false });
    expect(leaderless.error).toContain("no leader");
    api.registry.quorum = true;
    markOtherHostDead();
    expect((await get("/v1/cluster/check")).json().cluster_test_result).toBe(false);
  });

  test("the cluster check ignores a joining host that has died", async () => {
    reportOtherHost();
    markOtherHostDead();
    const nodes = [{ node_uid: "1", result: true }];
    expect((await get("/v1/cluster/check")).json()).toEqual({ cluster_test_result: true, nodes });
  });

  test("/v1/nodes/check checks one node or all", async () => {
    expect((await get("/v1/nodes/check/1")).json()).toEqual({ node_uid: 1, result: true });
    expect((await get("/v1/nodes/check/2")).json()).toMatchObject({ node_uid: 2, result: false });
    expect((await get("/v1/nodes/check")).json()).toHaveLength(2);
  });

  test("master_healthcheck reports whether a leader is known", async () => {
    const url = "/v1/local/node/master_healthcheck";
    expect((await get(url)).json()).toEqual({ status: "active" });
    api.registry.quorum = false;
    expect((await get(url)).json()).toEqual({ status: "inactive" });
  });
});

describe("POST /v1/nodes/{uid}/actions/{action}", () => {
  const act = (action: string, payload?: object) =>
    api.app.inject({
      method: "POST",
      url: `/v1/nodes/2/actions/${action}`,
      headers: { ...ADMIN, "content-type": "application/json" },
      payload: JSON.stringify(payload ?? null),
    });

  test.each([undefined, {}, { wait_for_persistence: true }])(
    "remove with body %j removes the node",
    async (body) => {
      await activate();
      expect((await get("/v1/nodes/2/actions")).json()).toEqual({ actions: [] });
      const gone = await act("remove", body);
      expect([gone.statusCode, gone.json()]).toEqual([
        200,
        { name: "remove", node_uid: "2", status: "completed", progress: 100 },
      ]);
      expect(api.removals).toEqual([{ peer: other, force: true }]);
      expect((await get("/v1/nodes/2")).statusCode).toBe(404);
      expect((await act("remove")).json().error_code).toBe("node_not_found");
    },
  );

  test("remove is rejected while the node has instances", async () => {
    await activate();
    const instance = { ...makeInstanceSpec(1), nics: [], host: other };
    await api.registry.submit({ type: "instance.create", ...instance }, { by: "admin" });
    const refused = await act("remove");
    expect([refused.statusCode, refused.json().error_code]).toEqual([406, "change_refused"]);
    expect(refused.json().description).toContain("the node still has instances web1.example.com; move them");
    expect(api.removals).toEqual([]);
  });

  test("remove is rejected while the node hosts a primary", async () => {
    await activate();
    const submit = (command: Command) => api.registry.submit(command, { by: "agent" });
    const set = "cc6568a2-63ca-413d-8e39-704b20adb7ae";
    const engines = [{ uuid: "a", name: "tnt1", engine: "tarantool" as const }];
    await submit({ type: "zone.create", name: "zone 1" });
    await submit({ type: "member.update", peer: other, engines });
    await submit({ type: "node.register", uuid: "a", zone_id: 1, uri: "tnt1:3301", cfg: {} });
    await submit({ type: "replicaset.create", uuid: set, nodes: [{ uuid: "a", master: true }] });
    await submit({ type: "config.apply" });
    await submit({ type: "master.grant", replicaset: set, term: 0, node: "a", position: null, version: 1 });
    const refused = await act("remove");
    expect(refused.statusCode).toBe(406);
    expect(refused.json().description).toContain(
      `the node still hosts the primaries of replica sets ${set}; move them`,
    );
  });

  test("other actions return action_not_supported", async () => {
    const { statusCode, json } = await act("maintenance_on");
    expect([statusCode, json().error_code]).toEqual([406, "action_not_supported"]);
  });
});
