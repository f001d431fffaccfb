import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ScalingGroupController } from "#agent/controllers/scaling-groups.ts";

import { SenlinFixture, PROFILE } from "./senlin-fixture.ts";
import recorded from "./recorded.json" with { type: "json" };

// Checks that scaling group requests take effect on instances and are reported as in Senlin's API. The server,
// reducers and leader controllers are real; the host is faked.

interface Cluster {
  readonly id: string;
  readonly status: string;
  readonly status_reason: string;
  readonly desired_capacity: number;
  readonly min_size: number;
  readonly max_size: number;
  readonly nodes: readonly string[];
  readonly policies: readonly string[];
  readonly name: string;
}
interface Node {
  readonly id: string;
  readonly name: string;
  readonly cluster_id: string;
  readonly physical_id: string | null;
  readonly status: string;
  readonly index: number;
}
interface Action {
  readonly id: string;
  readonly status: string;
  readonly status_reason: string;
}

let api: SenlinFixture;
beforeEach(async () => {
  api = await SenlinFixture.started();
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "p1", spec: PROFILE } });
});
afterEach(() => api[Symbol.asyncDispose]());

async function create(more: object = {}): Promise<Cluster> {
  const spec = { name: "c1", profile_id: "p1", ...more };
  await api.requestOk("POST", "/v1/clusters", { cluster: spec });
  return cluster();
}

async function cluster(name = "c1"): Promise<Cluster> {
  return (await api.requestOk<{ cluster: Cluster }>("GET", `/v1/clusters/${name}`)).cluster;
}

async function nodes(of = "c1"): Promise<readonly Node[]> {
  return (await api.requestOk<{ nodes: Node[] }>("GET", `/v1/nodes?cluster_id=${of}&sort=index`)).nodes;
}

/** Runs a cluster action to completion and returns its final state. */
async function runAction(what: object, of = "c1"): Promise<Action> {
  const { action } = await api.requestOk<{ action: string }>("POST", `/v1/clusters/${of}/actions`, what);
  return (await api.requestOk<{ action: Action }>("GET", `/v1/actions/${action}`)).action;
}

async function attach(type: string, properties: object, name = type): Promise<void> {
  await api.requestOk("POST", "/v1/policies", {
    policy: { name, spec: { type: `senlin.policy.${type}`, version: "1.0", properties } },
  });
  expect(await runAction({ policy_attach: { policy_id: name } })).toMatchObject({ status: "SUCCEEDED" });
}

describe("a cluster", () => {
  test("is created with a running instance per node", async () => {
    const made = await create({ desired_capacity: "3", config: { "node.name.format": "web-$3I" } });
    expect(made).toMatchObject({
      status: "ACTIVE",
      status_reason: "CLUSTER_CREATE: number of active nodes is equal or above desired_capacity (3).",
      desired_capacity: 3,
    });
    const all = await nodes();
    expect(all.map(({ name, status }) => `${name} ${status}`)).toEqual([
      "web-001 ACTIVE",
      "web-002 ACTIVE",
      "web-003 ACTIVE",
    ]);
    const instances = [...api.registry.state.instances.values()];
    expect(new Set(instances.map(({ uuid }) => uuid))).toEqual(new Set(all.map((node) => node.physical_id)));
  });

  test("grows and shrinks, and stays within its limits", async () => {
    await create({ desired_capacity: 2, min_size: 1, max_size: 4 });
    expect(await runAction({ scale_out: { count: "2" } })).toMatchObject({ status: "SUCCEEDED" });
    expect(await cluster()).toMatchObject({ desired_capacity: 4, status: "ACTIVE" });
    expect(await runAction({ scale_out: {} })).toMatchObject({
      status: "FAILED",
      status_reason: "The target capacity (5) is greater than the cluster's max_size (4).",
    });
    expect(await runAction({ scale_in: { count: 3 } })).toMatchObject({ status: "SUCCEEDED" });
    expect(await runAction({ scale_in: {} })).toMatchObject({
      status: "FAILED",
      status_reason: "The target capacity (0) is less than the cluster's min_size (1).",
    });
    const resize = { adjustment_type: "CHANGE_IN_PERCENTAGE", number: 300, strict: false, max_size: 6 };
    expect(await runAction({ resize })).toMatchObject({ status: "SUCCEEDED" });
    expect(await cluster()).toMatchObject({ desired_capacity: 4, max_size: 6, status: "ACTIVE" });
    expect(api.registry.state.instances.size).toBe(4);
    expect((await nodes()).map(({ index }) => index).at(-1), "numbers are never given twice").toBe(7);
  });

  test("with a policy needs force to delete, which removes its nodes and instances", async () => {
    await create({ desired_capacity: 2 });
    await attach("deletion", {});
    const refused = await api.request("DELETE", "/v1/clusters/c1");
    expect([refused.statusCode, refused.json()]).toMatchObject([409, { error: { type: "ResourceInUse" } }]);
    const gone = await api.request("DELETE", "/v1/clusters/c1", { force: true });
    expect([gone.statusCode, gone.body]).toEqual([202, "null"]);
    const action = String(gone.headers["location"]).split("/").at(-1);
    await api.settle();
    expect((await api.request("GET", "/v1/clusters/c1")).statusCode).toBe(404);
    const { instances, groupNodes } = api.registry.state;
    expect([instances.size, groupNodes.size]).toEqual([0, 0]);
    expect(await api.requestOk("GET", `/v1/actions/${action}`)).toMatchObject({
      action: { status: "SUCCEEDED" },
    });
  });

  test("can be deleted with policies and receivers attached if deletesInUse is set", async () => {
    await api[Symbol.asyncDispose]();
    api = await SenlinFixture.started({ deletesInUse: true });
    await api.requestOk("POST", "/v1/profiles", { profile: { name: "p1", spec: PROFILE } });
    await create({ desired_capacity: 1 });
    await attach("deletion", {});
    const receiver = { name: "r", type: "webhook", cluster_id: "c1", action: "CLUSTER_CHECK" };
    await api.requestOk("POST", "/v1/receivers", { receiver });
    expect((await api.request("DELETE", "/v1/clusters/c1")).statusCode).toBe(202);
    await api.settle();
    const { scalingGroups, receivers, policies } = api.registry.state;
    expect([scalingGroups.size, receivers.size, policies.size]).toEqual([0, 0, 1]);
    expect((await api.request("DELETE", "/v1/policies/deletion")).statusCode).toBe(204);
  });

  test("schedules a node reconcile right after creation", async () => {
    const leader = new ScalingGroupController(api);
    const delaysMs: number[] = [];
    // Run the controller once while idle, as on an established leader.
    leader.run({ state: api.registry.state, nowMs: 0, runAgain: (inMs) => void delaysMs.push(inMs) });
    const cluster = { name: "c1", profile_id: "p1", desired_capacity: 1 };
    expect((await api.request("POST", "/v1/clusters", { cluster })).statusCode).toBe(202);
    expect(Math.min(...delaysMs)).toBeLessThan(100);
  });

  test("reports ERROR and a failed action if its nodes cannot start", async () => {
    api.images = [];
    await api.settle();
    const made = await create({ desired_capacity: 2, min_size: 1 });
    expect(made).toMatchObject({ status: "ERROR", nodes: [expect.any(String), expect.any(String)] });
    const { actions } = await api.requestOk<{ actions: Action[] }>("GET", "/v1/actions");
    expect(actions).toMatchObject([{ status: "FAILED", status_reason: "Failed in creating nodes." }]);
    expect(await nodes()).toMatchObject([{ status: "ERROR" }, { status: "ERROR" }]);
    api.images = ["i"];
    await api.settle();
    expect(await runAction({ recover: {} })).toMatchObject({ status: "SUCCEEDED" });
    expect(await cluster()).toMatchObject({ status: "ACTIVE" });
  });

  test("is locked during an action and unlocked when it is canceled", async () => {
    await create({ desired_capacity: 1 });
    const begun = await api.request("POST", "/v1/clusters/c1/actions", { scale_out: {} });
    const { action } = begun.json<{ action: string }>();
    const { id } = api.registry.state.scalingGroups.values().next().value ?? { id: "" };
    const second = await api.request("POST", "/v1/clusters/c1/actions", { resize: { max_size: 9 } });
    expect([second.statusCode, second.headers["retry-after"], second.json()]).toMatchObject([
      409,
      "1",
      {
        error: {
          type: "ResourceIsLocked",
          message: `CLUSTER_RESIZE for cluster '${id}' cannot be completed because it is already locked.`,
        },
      },
    ]);
    const canceled = await api.request("PATCH", `/v1/actions/${action}`, { action: { status: "CANCELLED" } });
    expect(canceled.statusCode).toBe(202);
    await api.settle();
    expect(await api.requestOk("GET", `/v1/actions/${action}`)).toMatchObject({
      action: { status: "CANCELLED" },
    });
    expect(await runAction({ check: {} })).toMatchObject({ status: "SUCCEEDED" });
    const late = await api.request("PATCH", `/v1/actions/${action}`, { action: { status: "CANCELLED" } });
    expect(late.json()).toMatchObject({ error: { code: 409, type: "ActionImmutable" } });
  });
});

describe("nodes", () => {
  test("can be added, replaced and deleted", async () => {
    await create({ desired_capacity: 1 });
    for (const name of ["n1", "n2"])
      await api.requestOk("POST", "/v1/nodes", {
        node: { name, profile_id: "p1", cluster_id: null, role: "master" },
      });
    expect(await runAction({ add_nodes: { nodes: ["n1"] } })).toMatchObject({ status: "SUCCEEDED" });
    expect(await cluster()).toMatchObject({ desired_capacity: 2 });
    expect(await runAction({ replace_nodes: { nodes: { n1: "n2" } } })).toMatchObject({
      status: "SUCCEEDED",
    });
    expect((await nodes()).map(({ name }) => name)).toContain("n2");
    expect(await runAction({ del_nodes: { nodes: ["n2"], destroy_after_deletion: true } })).toMatchObject({
      status: "SUCCEEDED",
    });
    expect((await api.request("GET", "/v1/nodes/n2")).statusCode).toBe(404);
    expect(await api.requestOk("GET", "/v1/nodes/n1?show_details=true")).toMatchObject({
      node: { cluster_id: "", index: -1, status: "ACTIVE", details: { status: "ACTIVE", image: "i" } },
    });
    const { location } = (await api.request("DELETE", "/v1/nodes/n1")).headers;
    await api.settle();
    const action = String(location).split("/").at(-1);
    expect(await api.requestOk("GET", `/v1/actions/${action}`)).toMatchObject({
      action: { status: "SUCCEEDED" },
    });
  });

  test("get a generated name in a cluster and respect max_size", async () => {
    await create({ desired_capacity: 1, max_size: 2 });
    const node = { name: "any", profile_id: "p1", cluster_id: "c1", role: "slave" };
    const made = await api.requestOk<{ node: Node }>("POST", "/v1/nodes", { node });
    expect(made.node).toMatchObject({ index: 2, role: "slave", status: "INIT", physical_id: null });
    expect(made.node.name).toMatch(/^node-[A-Za-z]\w{7}$/);
    expect(await cluster()).toMatchObject({ desired_capacity: 2, status: "ACTIVE" });
    const more = await api.request("POST", "/v1/nodes", { node });
    expect(more.json()).toMatchObject({
      error: { message: "The target capacity (3) is greater than the cluster's max_size (2)." },
    });
  });

  test("support operations and attribute queries", async () => {
    await create({ desired_capacity: 2, config: { "node.name.format": "n$I" } });
    const ops = await api.requestOk<{ action: string }>("POST", "/v1/clusters/c1/ops", {
      reboot: { type: "SOFT" },
    });
    expect(await api.requestOk("GET", `/v1/actions/${ops.action}`)).toMatchObject({
      action: { status: "SUCCEEDED" },
    });
    const attributes = await api.requestOk<{ cluster_attributes: { value: unknown }[] }>(
      "GET",
      "/v1/clusters/c1/attrs/%24.details%5B%22status%22%5D",
    );
    expect(attributes.cluster_attributes.map(({ value }) => value)).toEqual(["ACTIVE", "ACTIVE"]);
    const [first] = await nodes();
    await api.requestOk("POST", `/v1/nodes/${first?.id}/ops`, { stop: {} });
    expect(await api.requestOk("GET", `/v1/nodes/${first?.id}`)).toMatchObject({
      node: { status: "WARNING" },
    });
    expect(await cluster()).toMatchObject({ status: "WARNING" });
  });

  test("cannot be adopted from an instance that already backs a node", async () => {
    await create({ desired_capacity: 1 });
    const [node] = await nodes();
    await runAction({ del_nodes: { nodes: [node?.id] } });
    const taken = await api.request("POST", "/v1/nodes/adopt", {
      identity: node?.physical_id,
      type: "muster.instance-1.0",
    });
    expect(taken.statusCode).toBe(400);
  });
});

describe("policies", () => {
  test("a deletion policy selects the nodes and whether to destroy them", async () => {
    await create({ desired_capacity: 3 });
    await attach("deletion", { criteria: "OLDEST_FIRST", destroy_after_deletion: false, grace_period: 1 });
    const [oldest] = await nodes();
    await runAction({ scale_in: {} });
    expect(await api.requestOk("GET", `/v1/nodes/${oldest?.id}`)).toMatchObject({ node: { cluster_id: "" } });
    expect(await cluster()).toMatchObject({ desired_capacity: 2, status: "ACTIVE" });
  });

  test("a scaling policy sets the step size and cooldown", async () => {
    await create({ desired_capacity: 1, max_size: 4 });
    const adjustment = { number: 5, best_effort: true, cooldown: 3600 };
    await attach("scaling", { event: "CLUSTER_SCALE_OUT", adjustment });
    await runAction({ scale_out: { count: null } });
    expect(await cluster()).toMatchObject({ desired_capacity: 4, status: "ACTIVE" });
    api.clock.jumpWall(api.registry.state.at + 1000 - api.clock.now());
    const again = await api.request("POST", "/v1/clusters/c1/actions", { scale_out: {} });
    expect(again.json()).toMatchObject({ error: { code: 409, type: "ActionCooldown" } });
    expect(Number(again.headers["retry-after"])).toBeGreaterThan(3000);
  });

  test("scaling past a limit fails without best_effort", async () => {
    await create({ desired_capacity: 1 });
    await attach("scaling", { event: "CLUSTER_SCALE_IN", adjustment: { best_effort: false } });
    const limit = "The target capacity (-1) is less than the cluster's min_size (0).";
    expect(await runAction({ scale_in: { count: 2 } })).toMatchObject({
      status: "FAILED",
      status_reason: `Policy check failure: Failed policy 'scaling': ${limit}`,
    });
    expect(await cluster()).toMatchObject({ desired_capacity: 1, status: "ACTIVE" });
  });

  test("a health policy recreates failed nodes", async () => {
    await create({ desired_capacity: 2 });
    await api.requestOk("POST", "/v1/policies", {
      policy: {
        name: "h",
        spec: {
          type: "senlin.policy.health",
          version: "1.1",
          properties: {
            detection: { node_update_timeout: 10, detection_modes: [{ type: "NODE_STATUS_POLLING" }] },
            recovery: { actions: [{ name: "RECREATE" }] },
          },
        },
      },
    });
    await runAction({ policy_attach: { policy_id: "h" } });
    const [victim] = await nodes();
    api.broken.set(victim?.physical_id ?? "", "killed");
    api.clock.jumpWall(api.registry.state.at + 5000 - api.clock.now());
    await api.settle();
    expect(await cluster()).toMatchObject({ status: "WARNING" });
    api.clock.jumpWall(api.registry.state.at + 60_000 - api.clock.now());
    await api.settle(5);
    expect(await cluster()).toMatchObject({ status: "ACTIVE" });
    const [healed] = await nodes();
    expect(healed).toMatchObject({ id: victim?.id, status: "ACTIVE" });
    expect(healed?.physical_id).not.toBe(victim?.physical_id);
  });

  test("a load balancing policy adds running nodes and removes them before they stop", async () => {
    const { id } = await create({ desired_capacity: 2 });
    const properties = { vip: { protocol_port: 8080 } };
    const spec = { type: "senlin.policy.loadbalance", version: "1.3", properties };
    const policy = { name: "lb", spec };
    const made = await api.requestOk<{ policy: { id: string } }>("POST", "/v1/policies", { policy });
    expect(await runAction({ policy_attach: { policy_id: "lb" } })).toMatchObject({
      status: "FAILED",
      status_reason: expect.stringContaining("install haproxy"),
    });
    api.balancer = "10.9.8.7";
    await api.settle();
    expect(await runAction({ policy_attach: { policy_id: "lb" } })).toMatchObject({ status: "SUCCEEDED" });
    expect(await cluster()).toMatchObject({
      data: { loadbalancers: { [made.policy.id]: { vip_address: "10.9.8.7" } } },
    });
    const members = async () => {
      const { nodes: all } = (await api.request("GET", "/v1/nodes")).json<{ nodes: { data: object }[] }>();
      return all.filter(({ data }) => "lb_member" in data);
    };
    expect(await members()).toHaveLength(2);

    await api.request("POST", "/v1/clusters/c1/actions", { scale_in: {} });
    expect(await members()).toHaveLength(1);
    expect([...api.registry.state.instances.values()].map(({ wanted: desired }) => desired)).toEqual([
      "up",
      "up",
    ]);
    await api.settle();
    expect([await members(), await nodes()]).toMatchObject([[{ cluster_id: id }], [{ cluster_id: id }]]);

    await api.requestOk("POST", "/v1/clusters", { cluster: { name: "c2", profile_id: "p1" } });
    expect(await runAction({ policy_attach: { policy_id: "lb" } }, "c2")).toMatchObject({
      status: "FAILED",
      status_reason: expect.stringContaining("Port 8080 is already used by scaling group c1"),
    });
  });

  test("placement policies apply region caps and reject unknown zones", async () => {
    const [region, zone] = [[{ name: "RegionOne", cap: 2 }], [{ name: "Narnia" }]];
    const spec = (type: string, properties: object) => ({
      policy: { name: type, spec: { type: `senlin.policy.${type}`, version: "1.0", properties } },
    });
    const lost = await api.request("POST", "/v1/policies", spec("zone_placement", { zones: zone }));
    expect(lost.json()).toMatchObject({
      error: { code: 400, message: "The specified zones '['Narnia']' could not be found." },
    });
    await create({ desired_capacity: 0 });
    await attach("region_placement", { regions: region });
    await runAction({ scale_out: { count: 2 } });
    expect(await nodes()).toMatchObject(
      [1, 2].map(() => ({ data: { placement: { region_name: "RegionOne" } } })),
    );
    expect(await runAction({ scale_out: {} })).toMatchObject({
      status: "FAILED",
      status_reason: "Policy check failure: There is no feasible plan to handle all nodes.",
    });
  });

  test("a batch policy updates all nodes", async () => {
    await create({ desired_capacity: 3 });
    await attach("batch", { min_in_service: 2, pause_time: 2 });
    await api.requestOk("POST", "/v1/profiles", { profile: { name: "p2", spec: PROFILE } });
    const before = (await nodes()).map((node) => node.physical_id);
    await api.requestOk("PATCH", "/v1/clusters/c1", { cluster: { profile_id: "p2", name: null } });
    await api.settle(30);
    const after = await nodes();
    expect(after.map(({ status }) => status)).toEqual(["ACTIVE", "ACTIVE", "ACTIVE"]);
    expect(after.filter((node) => before.includes(node.physical_id))).toEqual([]);
  });

  test.each([
    ["do not start", 0],
    ["exit during the pause", 1],
  ])("a rolling update stops when the first updated nodes %s", async (_when, afterS) => {
    await create({ desired_capacity: 3 });
    await attach("batch", { min_in_service: 2, pause_time: 20 });
    await api.requestOk("POST", "/v1/profiles", { profile: { name: "p2", spec: PROFILE } });
    const before = await nodes();
    await api.request("PATCH", "/v1/clusters/c1", { cluster: { profile_id: "p2" } });
    if (afterS > 0) await api.settle(afterS);
    for (const { uuid } of api.registry.state.instances.values())
      if (before.every((node) => node.physical_id !== uuid)) api.broken.set(uuid, "it ends at once");
    await api.settle(30);
    const isSame = (node: Node): boolean => before.some((one) => one.physical_id === node.physical_id);
    const after = (await nodes()).map((node) => `${node.status} ${isSame(node) ? "as before" : "anew"}`);
    expect(after.toSorted()).toEqual(["ACTIVE as before", "ACTIVE as before", "ERROR anew"]);
    const { actions } = await api.requestOk<{ actions: Action[] }>(
      "GET",
      "/v1/actions?action=CLUSTER_UPDATE",
    );
    expect(actions).toMatchObject([{ status: "FAILED", status_reason: "Failed in updating nodes." }]);
    // After the failed update, new nodes use the old profile.
    expect(await cluster()).toMatchObject({ profile_name: "p1", status: "WARNING" });
    expect(await runAction({ scale_out: { count: 1 } })).toMatchObject({ status: "SUCCEEDED" });
  });
});

test("a webhook receiver scales a cluster without a login", async () => {
  await create({ desired_capacity: 1 });
  const receiver = {
    name: "r",
    type: "webhook",
    cluster_id: "c1",
    action: "CLUSTER_SCALE_OUT",
    params: { count: "2" },
  };
  const made = await api.requestOk<{ receiver: { channel: { alarm_url: string } } }>(
    "POST",
    "/v1/receivers",
    {
      receiver,
    },
  );
  const { pathname, search } = new URL(made.receiver.channel.alarm_url);
  const url = pathname + search;
  const response = await api.app.inject({ method: "POST", url });
  expect([response.statusCode, response.json()]).toEqual([202, { action: expect.any(String) }]);
  await api.settle();
  expect(await cluster()).toMatchObject({ desired_capacity: 3 });
  const other = pathname.replace(/[^/]+(?=\/trigger)/, crypto.randomUUID());
  expect((await api.app.inject({ method: "POST", url: other + search })).statusCode).toBe(404);
});

describe("webhook caller parameters", () => {
  const trigger = async (action: string, params: object, body: object) => {
    const receiver = { name: "r", type: "webhook", cluster_id: "c1", action, params };
    const made = await api.requestOk<{ receiver: { id: string } }>("POST", "/v1/receivers", { receiver });
    const url = `/v1/webhooks/${made.receiver.id}/trigger?V=2`;
    const response = await api.app.inject({ method: "POST", url, payload: body });
    await api.settle();
    return response.statusCode;
  };
  beforeEach(() => create({ desired_capacity: 1, max_size: 5 }));

  test.each([
    ["CLUSTER_RESIZE", { adjustment_type: "CHANGE_IN_CAPACITY" }, { number: 2 }, 3],
    ["CLUSTER_SCALE_OUT", {}, { count: 2, alarm_name: "busy" }, 3],
    ["CLUSTER_SCALE_OUT", { count: null }, { count: "3" }, 4],
  ])("%s with %j accepts %j", async (action, params, body, size) => {
    expect(await trigger(action, params, body)).toBe(202);
    expect(await cluster()).toMatchObject({ desired_capacity: size, max_size: 5 });
  });

  test.each([
    ["CLUSTER_RESIZE", { adjustment_type: "EXACT_CAPACITY", number: 2 }, { number: 5, max_size: 200 }, 202],
    ["CLUSTER_RESIZE", { adjustment_type: "EXACT_CAPACITY" }, { number: 9, max_size: 9, strict: false }, 400],
    ["CLUSTER_SCALE_OUT", { count: 1 }, { count: 4 }, 202],
    ["CLUSTER_RESIZE", { max_size: 5 }, { adjustment_type: "EXACT_CAPACITY", min_size: 4 }, 202],
    ["CLUSTER_DETACH_POLICY", {}, { policy_id: "deletion" }, 400],
  ])("%s with %j cannot be overridden by %j", async (action, params, body, status) => {
    expect(await trigger(action, params, body)).toBe(status);
    const { desired_capacity: size, max_size: most, min_size: least } = await cluster();
    expect([size <= 2, most, least]).toEqual([true, 5, 0]);
  });
});

describe("responses compared with Senlin recordings", () => {
  const ENTITIES = {
    "GET /v1/clusters/{id}": "/v1/clusters/CLUSTER",
    "GET /v1/nodes/{id}": "/v1/nodes/NODE",
    "GET /v1/profiles/{id}": "/v1/profiles/p1",
    "GET /v1/policies/{id}": "/v1/policies/deletion",
    "GET /v1/clusters/{id}/policies/{x}": "/v1/clusters/CLUSTER/policies/deletion",
    "GET /v1/actions/{id}": "/v1/actions/ACTION",
    "GET /v1/events": "/v1/events?limit=1",
    "GET /v1/services": "/v1/services",
  } as const;

  test("have the same fields", async () => {
    const { id } = await create({ desired_capacity: 1 });
    await attach("deletion", {});
    const { actions } = await api.requestOk<{ actions: Action[] }>("GET", "/v1/actions");
    const [node] = await nodes();
    const responses = recorded.answers as Record<string, { readonly body: unknown }>;
    for (const [name, path] of Object.entries(ENTITIES)) {
      const own = path
        .replace("NODE", node?.id ?? "")
        .replace("ACTION", actions[0]?.id ?? "")
        .replace("CLUSTER", id);
      expect(fieldsOf(await api.requestOk("GET", own)), name).toEqual(fieldsOf(responses[name]?.body));
    }
  });
});

/** Returns a response's top-level key and the field names of its first entity. */
function fieldsOf(body: unknown): readonly string[] {
  const [what] = Object.entries(body as Record<string, unknown>);
  const one = [what?.[1]].flat()[0];
  return [what?.[0] ?? "", ...Object.keys(one as object).sort()];
}
