import { afterEach, beforeEach, expect, test } from "vitest";

import { VIEWER } from "#test/support/fakes/fake-api.ts";

import { SenlinFixture, PROFILE } from "./senlin-fixture.ts";

// Each notification to a `message` receiver is executed exactly once, even if the cluster is busy.

let api: SenlinFixture;
let id: string;
beforeEach(async () => {
  api = await SenlinFixture.started();
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "p1", spec: PROFILE } });
  await api.requestOk("POST", "/v1/clusters", { cluster: { name: "c1", profile_id: "p1", max_size: 9 } });
  const receiver = { name: "r", type: "message", params: { count: 2 } };
  const made = await api.requestOk<{ receiver: { id: string } }>("POST", "/v1/receivers", { receiver });
  ({ id } = made.receiver);
});
afterEach(() => api[Symbol.asyncDispose]());

const SCALE_OUT = { cluster: "c1", action: "CLUSTER_SCALE_OUT" };
const notify = (body: object, more = {}) => api.request("POST", `/v1/receivers/${id}/notify`, body, more);
const cluster = async () =>
  (await api.requestOk<{ cluster: { desired_capacity: number; status: string } }>("GET", "/v1/clusters/c1"))
    .cluster;
const actions = async () =>
  (
    await api.requestOk<{
      actions: { action: string; status: string; status_reason: string; cause: string }[];
    }>("GET", "/v1/actions")
  ).actions;

test("messages queue while the cluster is busy and each runs once", async () => {
  await api.request("POST", "/v1/clusters/c1/actions", { scale_out: {} });
  expect((await api.request("POST", "/v1/clusters/c1/actions", { scale_out: {} })).statusCode).toBe(409);
  const response = await notify(SCALE_OUT);
  expect([response.statusCode, response.body]).toEqual([204, ""]);
  expect((await notify({ ...SCALE_OUT, params: { count: "3" } })).statusCode).toBe(204);
  expect((await notify({ ...SCALE_OUT, action: "CLUSTER_RESIZE", params: { max_size: 7 } })).statusCode).toBe(
    204,
  );
  await api.settle();
  expect(await cluster()).toMatchObject({ desired_capacity: 1 + 2 + 3, max_size: 7, status: "ACTIVE" });
  expect((await actions()).filter(({ cause }) => cause === "Receiver").map(({ status }) => status)).toEqual([
    "SUCCEEDED",
    "SUCCEEDED",
    "SUCCEEDED",
  ]);
});

test("a message that cannot be executed becomes a failed action with a reason", async () => {
  await notify({ ...SCALE_OUT, params: { count: 10 } });
  const adjustment = { number: 1, cooldown: 3600 };
  const spec = {
    type: "senlin.policy.scaling",
    version: "1.0",
    properties: { event: "CLUSTER_SCALE_OUT", adjustment },
  };
  await api.requestOk("POST", "/v1/policies", { policy: { name: "s", spec } });
  await api.requestOk("POST", "/v1/clusters/c1/actions", { policy_attach: { policy_id: "s" } });
  await notify(SCALE_OUT);
  await api.settle();
  api.clock.jumpWall(api.registry.state.at + 1000 - api.clock.now());
  await notify(SCALE_OUT);
  await api.settle();
  expect(await cluster()).toMatchObject({ desired_capacity: 2 });
  const failed = (await actions()).filter(({ status }) => status === "FAILED");
  expect(failed.map((one) => one.status_reason)).toEqual([
    "The target capacity (10) is greater than the cluster's max_size (9).",
    expect.stringContaining("cooldown still in progress"),
  ]);
});

test("limits the queue and rejects invalid or unauthorized messages", async () => {
  await api.request("POST", "/v1/clusters/c1/actions", { scale_out: {} });
  const statuses = [];
  for (let n = 0; n < 33; n += 1)
    statuses.push((await notify({ ...SCALE_OUT, params: { count: 1 } })).statusCode);
  expect([statuses.filter((status) => status === 204).length, statuses.at(-1)]).toEqual([32, 409]);
  const wrong = [
    {},
    { cluster: "nope", action: "CLUSTER_CHECK" },
    { ...SCALE_OUT, params: { count: "x" } },
    { ...SCALE_OUT, action: "CLUSTER_DELETE" },
  ];
  for (const body of wrong) expect((await notify(body)).statusCode, JSON.stringify(body)).toBe(400);
  await api.addViewer();
  expect((await notify(SCALE_OUT, { headers: VIEWER })).statusCode).toBe(403);
  expect((await notify(SCALE_OUT, { headers: { authorization: "" } })).statusCode).toBe(401);
});

test("a message receiver's id cannot trigger a webhook", async () => {
  const response = await api.app.inject({ method: "POST", url: `/v1/webhooks/${id}/trigger?V=2` });
  expect(response.statusCode).toBe(404);
  const { receivers } = await api.requestOk<{ receivers: object[] }>("GET", "/v1/receivers?type=message");
  const notify_url = expect.stringMatching(new RegExp(`/clustering/v1/receivers/${id}/notify$`)) as string;
  expect(receivers).toMatchObject([
    { type: "message", cluster_id: null, action: null, channel: { notify_url } },
  ]);
});
