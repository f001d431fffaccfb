import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { BOOTSTRAP_ERROR_CODES, type BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { epochMs } from "#shared/lib/time.ts";
import { basic, FakeApi, SEED_TIME } from "#test/support/fakes/fake-api.ts";

// Replays the polling loops of public Redis Enterprise bootstrap scripts over HTTP. The test sets the bootstrap states;
// test/e2e runs the same loops against real agents.

let api: FakeApi;
beforeEach(() => {
  api = new FakeApi();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

const USER = { username: "admin@redis.com", password: "redis123" };
const LOGIN = basic("admin", "secret");
const at = { attempt: 1, startedAt: SEED_TIME } as const;
const ended = { ...at, endedAt: SEED_TIME } as const;

function get(url: string, headers: Record<string, string> = {}) {
  return api.app.inject({ method: "GET", url, headers });
}

function post(url: string, payload: object, headers: Record<string, string> = {}) {
  return api.app.inject({ method: "POST", url, payload, headers });
}

const stateOf = async (headers: Record<string, string> = {}): Promise<string> =>
  (await get("/v1/bootstrap", headers)).json().bootstrap_status.state as string;

function setBootstrapState(name: "running" | "error", action: "create_cluster" | "join_cluster"): void {
  const failure = { code: "connect_error", details: { message: "nobody there" } } as const;
  const state: BootstrapState =
    name === "running" ? { name, action, ...at } : { name, action, ...ended, failure };
  api.bootstrap.state = state;
}

describe("a template that polls without credentials", () => {
  test("sees the bootstrap progress, then 401 on /v1/cluster as the ready signal", async () => {
    expect((await get("/v1/cluster")).statusCode).toBe(503);
    const body = { action: "create_cluster", cluster: { name: "c.example" }, credentials: USER, license: "" };
    const started = await post("/v1/bootstrap/create_cluster", body);
    // The body must be empty: for any JSON object, `jq -r .error_code` prints something, if only `null`.
    expect([started.statusCode, started.body]).toEqual([200, ""]);
    expect(await stateOf()).toBe("initiated");
    setBootstrapState("running", "create_cluster");
    expect(await stateOf()).toBe("creating_cluster");
    await api.createCluster();
    expect((await get("/v1/bootstrap")).statusCode).toBe(401);
    expect((await get("/v1/cluster")).statusCode).toBe(401);
  });

  test("can retry a join that failed because it started too early", async () => {
    const body = { action: "join_cluster", cluster: { nodes: ["10.0.0.1"] }, credentials: USER };
    expect((await post("/v1/bootstrap/join_cluster", body)).statusCode).toBe(200);
    setBootstrapState("error", "join_cluster");
    expect(await stateOf()).toBe("error");
    const again = await post("/v1/bootstrap/join_cluster", body);
    expect([again.statusCode, again.body]).toEqual([200, ""]);
    // A retry must never report the previous attempt's error.
    expect(await stateOf()).toBe("initiated");
  });
});

describe("an Ansible role that always sends credentials", () => {
  test("is accepted by an idle node and sees completed on a second run", async () => {
    const ready = await get("/v1/bootstrap", LOGIN);
    expect(ready.statusCode).toBe(200);
    expect(ready.json().bootstrap_status.state).toBe("idle");
    const body = {
      action: "create_cluster",
      cluster: { name: "c.example", nodes: [], clobber: true },
      node: { identity: { rack_id: "us-east-1a" }, bigstore_enabled: false },
      dns_suffixes: [
        {
          name: "c.example",
          cluster_default: true,
          use_aaaa_ns: false,
          use_internal_addr: false,
          slaves: [],
        },
        { name: "internal.c.example", use_internal_addr: true },
      ],
      policy: { rack_aware: true },
      credentials: USER,
      license: "",
    };
    expect((await post("/v1/bootstrap/create_cluster", body, LOGIN)).statusCode).toBe(200);
    setBootstrapState("running", "create_cluster");
    expect(await stateOf(LOGIN)).toBe("creating_cluster");
    await api.createCluster();
    expect(await stateOf(LOGIN)).toBe("completed");
    expect(await stateOf(LOGIN)).toBe("completed");
  });

  test("finds the node's address in available_addresses", async () => {
    const { local_node_info: info } = (await get("/v1/bootstrap", LOGIN)).json();
    const listed = info.available_addresses.map(({ address }: { readonly address: string }) => address);
    expect(listed).toContain("172.16.50.122");
  });

  test("sees the cluster check fail while another node is joining", async () => {
    await api.createCluster();
    const check = async (): Promise<unknown> =>
      (await get("/v1/cluster/check", LOGIN)).json().cluster_test_result;
    expect(await check()).toBe(true);
    await api.addMember();
    expect(await check()).toBe(false);
  });
});

describe("post-bootstrap scripts", () => {
  test("a rerun gets a greppable 409 and can count active nodes", async () => {
    expect((await get("/v1/nodes", LOGIN)).statusCode).toBe(503);
    await api.createCluster();
    const body = { action: "create_cluster", cluster: { name: "c" }, credentials: USER };
    const refused = await post("/v1/bootstrap/create_cluster", body, LOGIN);
    expect(refused.statusCode).toBe(409);
    expect(refused.body).toMatch(/already|member|join.*progress/);
    const nodes = (await get("/v1/nodes", LOGIN)).json<
      { readonly status: string; readonly uid: unknown }[]
    >();
    expect(nodes.filter(({ status }) => status === "active")).toHaveLength(1);
    expect(nodes[0]?.uid).toBe(1);
  });

  test("shard and ACL routes return 404", async () => {
    await api.createCluster();
    for (const url of ["/v1/shards", "/v1/redis_acls"]) {
      const response = await get(url, LOGIN);
      expect([url, response.statusCode, response.json().error_code]).toEqual([url, 404, "not_found"]);
      expect((await post(url, {}, LOGIN)).statusCode).toBe(404);
    }
  });

  test("a pod's probe: 200 with credentials, before the bootstrap and after", async () => {
    expect((await get("/v1/bootstrap", LOGIN)).statusCode).toBe(200);
    await api.createCluster();
    expect((await get("/v1/bootstrap", LOGIN)).statusCode).toBe(200);
  });
});

describe("bootstrap error codes", () => {
  test.each(BOOTSTRAP_ERROR_CODES)("GET reports %s with its message", async (code) => {
    const failure = { code, details: { message: "what is wrong and what to do" } };
    const times = { startedAt: SEED_TIME, endedAt: epochMs(SEED_TIME) };
    api.bootstrap.state = { name: "error", action: "join_cluster", attempt: 1, ...times, failure };
    const { bootstrap_status: status } = (await get("/v1/bootstrap")).json();
    expect([status.state, status.error_code, status.error_details.message]).toEqual([
      "error",
      code,
      "what is wrong and what to do",
    ]);
  });
});
