import { Value } from "typebox/value";
import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { AgentStatus, Cluster, HostList, Leader, Left, MemberList } from "#shared/contract/native-api.ts";
import { ADMIN, FakeApi, seedFacts, SEED_TIME, SELF_PEER } from "#test/support/fakes/fake-api.ts";

// Tests the cluster administration routes. See docs/reference/api/native.md.

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

type Method = "GET" | "POST" | "PATCH" | "DELETE";

function send(method: Method, path: string, payload?: object, headers: Record<string, string> = ADMIN) {
  const body = payload === undefined ? {} : { payload };
  return api.app.inject({
    method,
    url: path.startsWith("/") ? path : `/muster/v1/${path}`,
    headers,
    ...body,
  });
}

/** Adds `host-2` as an active, live member. */
async function addActive(): Promise<string> {
  const peer = await api.addMember();
  await api.registry.submit({ type: "member.activate", peer }, { by: "agent" });
  api.membership.receive({ peer, name: "host-2", facts: seedFacts(), apiUrls: [], meshAddrs: [] });
  return peer;
}

describe("the cluster and its settings", () => {
  test("GET returns the cluster with its default settings", async () => {
    const body = (await send("GET", "cluster")).json();
    expect(Value.Check(Cluster, body)).toBe(true);
    expect(body).toMatchObject({
      id: "22222222-2222-4222-8222-222222222222",
      name: "my.cluster",
      rack_aware: false,
      incarnation: 1,
      recovered_at_ms: null,
      settings: {
        candidate_pool_size: 10,
        failed_after_ms: 60_000,
        repair_policy: "replace",
        automatic_failover: true,
        copy_after_ms: 600_000,
      },
    });
  });

  test("cluster and status report the incarnation and recovery time", async () => {
    const { registry } = api;
    const { cluster } = registry.state;
    if (cluster === null) throw new Error("there is a cluster");
    registry.replace({ ...registry.state, cluster: { ...cluster, incarnation: 3, recoveredAt: SEED_TIME } });
    const expected = { incarnation: 3, recovered_at_ms: SEED_TIME };
    expect((await send("GET", "cluster")).json()).toMatchObject(expected);
    const status = (await send("GET", "status")).json();
    expect(Value.Check(AgentStatus, status)).toBe(true);
    expect(status.cluster).toMatchObject(expected);
  });

  test("a failed recovery keeps the membership and shows its error in the status", async () => {
    const failure = { code: "config_error", details: { message: "a leader answers" } } as const;
    const { state } = api.bootstrap;
    if (state.name !== "completed") throw new Error("is a member");
    api.bootstrap.state = {
      ...state,
      recovery: { failure, attempt: 2, startedAt: SEED_TIME, endedAt: SEED_TIME },
    };
    expect((await send("GET", "status")).json().bootstrap).toMatchObject({
      state: "completed",
      error_code: "config_error",
      error_details: { message: "a leader answers" },
    });
  });

  test("PATCH updates the given settings and returns all of them", async () => {
    const one = await send("PATCH", "cluster", { settings: { candidate_pool_size: 3 } });
    const rest = {
      failed_after_ms: 60_000,
      repair_policy: "replace",
      automatic_failover: true,
      copy_after_ms: 600_000,
      disk_templates: ["diskless", "file"],
    };
    expect(one.json().settings).toEqual({ candidate_pool_size: 3, ...rest });
    const changes = { failed_after_ms: 5000, repair_policy: "open" };
    const two = await send("PATCH", "cluster", { settings: changes });
    expect(two.json().settings).toEqual({ ...rest, candidate_pool_size: 3, ...changes });
    expect((await send("GET", "cluster")).json()).toEqual(two.json());
  });

  test.each([
    [{ settings: { candidate_pool_size: 0 } }, "settings.candidate_pool_size"],
    [{ settings: { candidate_pool_size: 1025 } }, "settings.candidate_pool_size"],
    [{ settings: { failed_after_ms: 999 } }, "settings.failed_after_ms"],
    [{ settings: { failed_after_ms: "60000" } }, "settings.failed_after_ms"],
    [{ settings: { repair_policy: "closed" } }, "settings.repair_policy"],
    [{ settings: { pool: 3 } }, "settings.pool"],
    [{ name: "other" }, "name"],
  ])("PATCH %j is refused and names the field", async (body, field) => {
    const response = await send("PATCH", "cluster", body);
    expect([response.statusCode, response.json().error.facts.field]).toEqual([400, field]);
  });

  test("PATCH with a stale ETag returns 412", async () => {
    const { headers } = await send("GET", "cluster");
    await send("PATCH", "cluster", { settings: { candidate_pool_size: 3 } });
    const late = await send(
      "PATCH",
      "cluster",
      { settings: { candidate_pool_size: 5 } },
      { ...ADMIN, "if-match": String(headers["etag"]) },
    );
    expect(late.statusCode).toBe(412);
  });

  test("adding a member does not change the ETag", async () => {
    const before = await send("GET", "cluster");
    await addActive();
    const { headers } = await send("GET", "cluster");
    expect(headers["etag"]).toBe(before.headers["etag"]);
    const match = { ...ADMIN, "if-match": String(headers["etag"]) };
    expect((await send("PATCH", "cluster", { settings: { candidate_pool_size: 5 } }, match)).statusCode).toBe(
      200,
    );
  });
});

describe("leadership transfer", () => {
  test.each([[undefined], [{}], [{ to: "host-1.example" }], [{ to: SELF_PEER }], [{ to: "1" }]])(
    "POST leader %j returns the current leader",
    async (body) => {
      const response = await send("POST", "leader", body);
      expect(response.statusCode).toBe(200);
      expect(Value.Check(Leader, response.json())).toBe(true);
      expect(response.json()).toEqual({ leader: "host-1.example", leader_peer: SELF_PEER });
    },
  );

  test("returns 404 for an unknown target and 409 for a non-voter", async () => {
    const unknown = await send("POST", "leader", { to: "host-9" });
    expect([unknown.statusCode, unknown.json().error.code]).toEqual([404, "member_not_found"]);
    await addActive();
    const learner = await send("POST", "leader", { to: "host-2" });
    expect([learner.statusCode, learner.json().error]).toEqual([
      409,
      expect.objectContaining({
        code: "change_refused",
        message: "cannot hand leadership over: it does not vote, and only a voter can lead",
      }),
    ]);
  });

  test("rejects If-Match, since leadership has no version", async () => {
    const response = await send("POST", "leader", {}, { ...ADMIN, "if-match": '"e4c1a2b3-1-42"' });
    expect([response.statusCode, response.json().error.facts.field]).toEqual([400, "If-Match"]);
  });

  test.each(["leader", "leave"])("POST %s requires an administrator and a quorum", async (path) => {
    expect((await send("POST", path, undefined, {})).statusCode).toBe(401);
    api.registry.quorum = false;
    expect((await send("POST", path)).statusCode).toBe(503);
    expect(api.leaves).toHaveLength(0);
  });
});

describe("leaving and removal", () => {
  test("POST leave returns the former cluster and the bootstrap state", async () => {
    const reason = "this host left its cluster; it can create or join one anew";
    api.onLeave = () => {
      api.bootstrap.state = { name: "idle", reason, retired: SELF_PEER };
    };
    const response = await send("POST", "leave");
    expect(response.statusCode).toBe(200);
    expect(Value.Check(Left, response.json())).toBe(true);
    expect(response.json()).toEqual({ cluster: "my.cluster", state: "idle", reason });
    expect(api.leaves).toMatchObject([{ by: { name: "admin" } }]);
  });

  test.each([
    ["", false],
    ["?force=true", true],
    ["?force=false", false],
  ])("DELETE members/host-2%s", async (query, force) => {
    const peer = await api.addMember();
    expect((await send("DELETE", `members/host-2${query}`)).statusCode).toBe(204);
    expect(api.removals).toEqual([{ peer, force }]);
  });

  test("both APIs report an idle reason only for a former member", async () => {
    api.bootstrap.state = { name: "idle" };
    const fresh = (await send("GET", "/v1/bootstrap", undefined, {})).json();
    expect(fresh.bootstrap_status).toEqual({ state: "idle" });
    api.bootstrap.state = { name: "idle", reason: "this host left its cluster", retired: "p" };
    const left = (await send("GET", "/v1/bootstrap", undefined, {})).json();
    expect(left.bootstrap_status).toEqual({ state: "idle", reason: "this host left its cluster" });
    const status = (await send("GET", "status", undefined, {})).json();
    expect(status.bootstrap).toMatchObject({ state: "idle", reason: "this host left its cluster" });
  });
});

describe("roles and failure", () => {
  test("a live active member is a standby; a failed one is a learner and is reported as failed", async () => {
    const peer = await addActive();
    expect((await send("GET", "members")).json().members[1]).toMatchObject({
      role: "standby",
      failed_since_ms: null,
    });
    expect((await send("GET", "status")).json().registry.standbys).toEqual(["host-2"]);

    await api.registry.submit({ type: "member.set_failed", peer, failed: true }, { by: "agent" });
    const at = api.registry.state.members.get(peer)?.failedAt;
    expect(at).toBeGreaterThan(SEED_TIME);
    const members = (await send("GET", "members")).json();
    expect(Value.Check(MemberList, members)).toBe(true);
    expect(members.members[1]).toMatchObject({ role: "learner", failed_since_ms: at });
    const hosts = (await send("GET", "hosts")).json();
    expect(Value.Check(HostList, hosts)).toBe(true);
    expect(hosts.hosts[1]).toMatchObject({ name: "host-2", failed_since_ms: at });
    const status = (await send("GET", "status")).json();
    expect(Value.Check(AgentStatus, status)).toBe(true);
    expect(status.cluster.failed).toEqual(["host-2"]);
    expect(status.agent).toMatchObject({ role: "leader", failed_since_ms: null });
  });

  test("candidate_pool_size limits the standbys", async () => {
    await addActive();
    await send("PATCH", "cluster", { settings: { candidate_pool_size: 1 } });
    expect((await send("GET", "members")).json().members[1].role).toBe("learner");
  });
});
