import { afterEach, beforeEach, expect, test } from "vitest";

import { SenlinFixture, PROFILE } from "./senlin-fixture.ts";

// Clients can create or delete cluster nodes without waiting for each action. The tests send all requests before the
// hosts act, then let the cluster settle.

let api: SenlinFixture;
beforeEach(async () => {
  api = await SenlinFixture.started();
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "p1", spec: PROFILE } });
  await api.requestOk("POST", "/v1/clusters", {
    cluster: { name: "c1", profile_id: "p1", desired_capacity: 4 },
  });
});
afterEach(() => api[Symbol.asyncDispose]());

interface Node {
  readonly id: string;
  readonly index: number;
  readonly status: string;
}
const nodes = async () => (await api.requestOk<{ nodes: Node[] }>("GET", "/v1/nodes?sort=index")).nodes;
const cluster = async () =>
  (await api.requestOk<{ cluster: Record<string, unknown> }>("GET", "/v1/clusters/c1")).cluster;

/** Returns the statuses of all actions with the given name. */
async function actionStatuses(name: string): Promise<readonly string[]> {
  const all = await api.requestOk<{ actions: { status: string }[] }>("GET", `/v1/actions?action=${name}`);
  return all.actions.map(({ status }) => status);
}

const nodeBody = (n: number) => ({
  node: { name: `n${n}`, profile_id: "p1", cluster_id: "c1", role: `r${n}` },
});

test("accepts back-to-back node deletions", async () => {
  const [first, second, third, last] = await nodes();
  for (const node of [first, second, third])
    expect((await api.request("DELETE", `/v1/nodes/${node?.id}`)).statusCode).toBe(202);
  await api.settle();
  expect(await nodes()).toMatchObject([{ id: last?.id, status: "ACTIVE" }]);
  expect(await cluster()).toMatchObject({ desired_capacity: 1, status: "ACTIVE" });
  expect(await actionStatuses("NODE_DELETE")).toEqual(["SUCCEEDED", "SUCCEEDED", "SUCCEEDED"]);
});

test("deleting a node twice lowers desired_capacity once", async () => {
  const [first, second] = await nodes();
  for (const id of [first?.id, second?.id, second?.id]) await api.request("DELETE", `/v1/nodes/${id}`);
  await api.settle();
  expect([await cluster(), (await nodes()).length]).toMatchObject([{ desired_capacity: 2 }, 2]);
  expect(await actionStatuses("NODE_DELETE")).toEqual(["SUCCEEDED", "SUCCEEDED", "SUCCEEDED"]);
});

test("accepts sequential and concurrent node creations", async () => {
  const made: string[] = [];
  for (const n of [1, 2, 3]) {
    const reply = await api.request("POST", "/v1/nodes", nodeBody(n));
    expect(reply.statusCode, reply.body).toBe(202);
    const { id } = reply.json<{ node: Node }>().node;
    // CLI clients read a node back immediately after creating it.
    expect((await api.request("GET", `/v1/nodes/${id}`)).json()).toMatchObject({ node: { role: `r${n}` } });
    made.push(id);
  }
  const others = await Promise.all(
    [4, 5, 6, 7, 8, 9, 10].map((n) => api.request("POST", "/v1/nodes", nodeBody(n))),
  );
  expect(others.map(({ statusCode }) => statusCode)).toEqual(others.map(() => 202));
  await api.settle();
  const all = await nodes();
  expect(all.map(({ index, status }) => [index, status])).toEqual(
    Array.from({ length: 14 }, (_, i) => [i + 1, "ACTIVE"]),
  );
  expect(all.slice(4, 7).map(({ id }) => id)).toEqual(made);
  expect(await cluster()).toMatchObject({ desired_capacity: 14, status: "ACTIVE" });
  expect(new Set(await actionStatuses("NODE_CREATE"))).toEqual(new Set(["SUCCEEDED"]));
});

test("a failed node creation fails only its own action", async () => {
  await api.request("POST", "/v1/nodes", nodeBody(1));
  const { node } = (await api.request("POST", "/v1/nodes", nodeBody(2))).json<{ node: Node }>();
  api.broken.set(api.registry.state.groupNodes.get(node.id)?.instance ?? "", "killed");
  await api.settle();
  expect((await actionStatuses("NODE_CREATE")).toSorted()).toEqual(["FAILED", "SUCCEEDED"]);
  expect(await api.requestOk("GET", `/v1/nodes/${node.id}`)).toMatchObject({ node: { status: "ERROR" } });
});

test("during a scale-in, node changes adjust the target capacity", async () => {
  await api.request("POST", "/v1/clusters/c1/actions", { scale_in: { count: 2 } });
  expect((await api.request("POST", "/v1/nodes", nodeBody(1))).statusCode).toBe(202);
  expect((await api.request("GET", "/v1/clusters/c1")).json()).toMatchObject({
    cluster: { desired_capacity: 3 },
  });
  const stays = [...api.registry.state.groupNodes.values()].find(({ work }) => work === null);
  expect((await api.request("DELETE", `/v1/nodes/${stays?.id}`)).statusCode).toBe(202);
  await api.settle();
  expect([await cluster(), (await nodes()).length]).toMatchObject([{ desired_capacity: 2 }, 2]);
});

test("a cluster that is being deleted rejects new nodes", async () => {
  await api.request("DELETE", "/v1/clusters/c1");
  expect((await api.request("POST", "/v1/nodes", nodeBody(1))).statusCode).toBe(409);
  await api.settle();
  expect(await nodes()).toEqual([]);
});

test("a busy cluster rejects other actions, as in Senlin", async () => {
  await api.request("POST", "/v1/nodes", nodeBody(1));
  expect((await api.request("POST", "/v1/clusters/c1/actions", { scale_out: {} })).statusCode).toBe(409);
});
