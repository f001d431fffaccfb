import { afterEach, beforeEach, expect, test } from "vitest";

import { basic } from "#test/support/fakes/fake-api.ts";
import { FakePasswords } from "#test/support/fakes/fake-passwords.ts";

import { SenlinFixture, PROFILE } from "./senlin-fixture.ts";

const POLICY = { type: "senlin.policy.deletion", version: "1.0", properties: {} };

let api: SenlinFixture;
/** Creates cluster `c` with nodes `in` and `spare` and policy `bound`, plus a standalone node `apart`. */
beforeEach(async () => {
  api = await SenlinFixture.started();
  const verifier = new FakePasswords().verifier("operates");
  await api.registry.submit(
    { type: "user.create", name: "otto", role: "operator", verifier },
    { by: "local" },
  );
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "p", spec: PROFILE } });
  const cluster = { name: "c", profile_id: "p", desired_capacity: 2, max_size: 4 };
  await api.requestOk("POST", "/v1/clusters", { cluster });
  const [first, second] = api.registry.state.groupNodes.keys();
  for (const [id, name] of [
    [first, "in"],
    [second, "spare"],
  ])
    await api.requestOk("PATCH", `/v1/nodes/${id}`, { node: { name } });
  await api.requestOk("POST", "/v1/nodes", { node: { name: "apart", profile_id: "p" } });
  for (const name of ["bound", "loose"])
    await api.requestOk("POST", "/v1/policies", { policy: { name, spec: POLICY } });
  await api.requestOk("POST", "/v1/clusters/c/actions", { policy_attach: { policy_id: "bound" } });
});
afterEach(() => api[Symbol.asyncDispose]());

const asOperator = (path: string, body: object) =>
  api.request("POST", `/v1/${path}`, body, { headers: basic("otto", "operates") });

test.each<[string, object]>([
  ["clusters/c/actions", { policy_attach: { policy_id: "loose" } }],
  ["clusters/c/actions", { policy_update: { policy_id: "bound", enabled: false } }],
  ["clusters/c/actions", { detach_policy: { policy_id: "bound" } }],
  ["clusters/c/actions", { resize: { max_size: 100 } }],
  ["clusters/c/actions", { resize: { min_size: 1 } }],
  ["clusters/c/actions", { add_nodes: { nodes: ["apart"] } }],
  ["clusters/c/actions", { replace_nodes: { nodes: { in: "apart" } } }],
  ["nodes/apart/ops", { rebuild: {} }],
  ["nodes/apart/actions", { recover: {} }],
])("an operator cannot reconfigure a cluster or wipe a standalone node: %s %j", async (path, body) => {
  const { index } = api.registry.state;
  const response = await asOperator(path, body);
  expect([response.statusCode, api.registry.state.index], response.body).toEqual([403, index]);
});

test.each<[string, object]>([
  ["clusters/c/actions", { check: {} }],
  ["clusters/c/actions", { recover: { check_capacity: true } }],
  ["clusters/c/ops", { reboot: {} }],
  ["nodes/in/ops", { rebuild: {} }],
  ["nodes/in/actions", { recover: {} }],
  ["nodes/apart/ops", { reboot: {} }],
  ["nodes/apart/actions", { recover: { operation: "REBOOT" } }],
  ["nodes/apart/actions", { check: {} }],
  ["clusters/c/actions", { del_nodes: { nodes: ["spare"], destroy_after_deletion: true } }],
  ["clusters/c/actions", { scale_out: {} }],
  ["clusters/c/actions", { resize: { adjustment_type: "EXACT_CAPACITY", number: 4, max_size: 4 } }],
  ["clusters/c/actions", { scale_in: {} }],
])("an operator can scale and repair: %s %j", async (path, body) => {
  const response = await asOperator(path, body);
  expect(response.statusCode, response.body).toBe(202);
  await api.settle();
  const { action } = response.json<{ action: string }>();
  expect(await api.requestOk("GET", `/v1/actions/${action}`)).toMatchObject({
    action: { status: "SUCCEEDED" },
  });
});
