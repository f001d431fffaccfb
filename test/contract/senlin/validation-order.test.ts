import { afterAll, beforeAll, expect, test } from "vitest";

import { SenlinFixture, PROFILE } from "./senlin-fixture.ts";

// Malformed requests are rejected before the resource is looked up, because OpenStack's acceptance tests use
// nonexistent ids such as `cluster_id`.

let api: SenlinFixture;
beforeAll(async () => {
  api = await SenlinFixture.started();
  const spec = { ...PROFILE, properties: { ...PROFILE.properties, flavor: "huge" } };
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "odd", spec } });
});
afterAll(() => api[Symbol.asyncDispose]());

const NO_MAP = "The data provided is not a map";
const NO_PATH = "Invalid attribute path - 1 near token * (*).";

test.each([
  ["POST", "/clusters/none/actions", {}, "No action specified"],
  ["POST", "/clusters/none/actions", { check: {}, recover: {} }, "Multiple actions specified"],
  ["POST", "/clusters/none/actions", { replace_nodes: { nodes: [] } }, NO_MAP],
  ["POST", "/clusters/none/actions", { replace_nodes: { nodes: {} } }, NO_MAP],
  ["POST", "/clusters/none/actions", { replace_nodes: {} }, NO_MAP],
  [
    "POST",
    "/clusters/none/actions",
    { replace_nodes: { nodes: { a: null } } },
    "Field `nodes[a]' cannot be None",
  ],
  ["POST", "/clusters/none/actions", { del_nodes: { nodes: "a" } }, "'a' is not of type 'array'"],
  ["POST", "/clusters/none/actions", { add_nodes: { nodes: "node_id" } }, "Items for 'nodes' must be unique"],
  ["POST", "/clusters/none/actions", { add_nodes: { nodes: { a: 1 } } }, "{'a': 1} is not of type 'array'"],
  ["POST", "/clusters/none/ops", {}, "No operation specified"],
  ["POST", "/clusters/none/ops", { reboot: {}, stop: {} }, "Multiple operations specified"],
  ["GET", "/clusters/none/attrs/**", undefined, NO_PATH],
  ["GET", "/clusters/none/attrs/None", undefined, "Required path attribute is missing."],
  ["GET", "/clusters/none/policies?foo=1", undefined, "Invalid parameter foo"],
  [
    "GET",
    "/clusters/none/policies?enabled=maybe",
    undefined,
    "Invalid value 'maybe' specified for 'enabled'",
  ],
  ["GET", "/actions?action=CLUSTER_GROW", undefined, "Field value CLUSTER_GROW is invalid"],
  ["GET", "/events?action=CLUSTER_GROW", undefined, "Field value CLUSTER_GROW is invalid"],
  ["GET", "/receivers?action=NODE_CHECK", undefined, "Field value NODE_CHECK is invalid"],
  ["GET", "/receivers?type=mail", undefined, "Field value mail is invalid"],
  ["DELETE", "/clusters/none?force=maybe", undefined, "Invalid value 'maybe' specified for 'force'"],
  [
    "PATCH",
    "/clusters/none",
    { cluster: { timeout: "x" } },
    "The value for timeout must be an integer: 'x'.",
  ],
  ["POST", "/nodes/none/actions", {}, "No action specified."],
  ["POST", "/nodes/none/actions", { check: {}, recover: {} }, "Multiple actions specified."],
  ["POST", "/nodes/none/actions", { recover: [] }, "The params provided is not a map."],
  ["POST", "/nodes/none/ops", {}, "No operation specified."],
  ["POST", "/nodes/none/ops", { reboot: {}, stop: {} }, "Multiple operations specified."],
  ["GET", "/nodes/none?show_details=x", undefined, "Invalid value 'x' specified for 'show_details'"],
  [
    "PATCH",
    "/nodes/none",
    { node: { name: "" } },
    "The value for the name field must be at least 1 characters long.",
  ],
  ["PATCH", "/profiles/none", { profile: { metadata: "x" } }, "The value (x) is not a valid JSON."],
  [
    "PATCH",
    "/receivers/none",
    { receiver: { action: "x" } },
    "Value 'x' is not acceptable for field 'action'.",
  ],
] as const)("%s %s with %j returns 400", async (method, path, body, message) => {
  const response = await api.request(method, `/v1${path}`, body);
  expect([response.statusCode, response.json()]).toMatchObject([400, { error: { message } }]);
});

test.each([
  ["clusters", { recover: { how: "well" } }],
  ["clusters", { scale_out: { count: 0 } }],
  ["nodes", { recover: { how: "well" } }],
])("returns 404 before validating action parameters: %s, %j", async (kind, body) => {
  const response = await api.request("POST", `/v1/${kind}/none/actions`, body);
  const message = `The ${kind.slice(0, -1)} 'none' could not be found.`;
  expect([response.statusCode, response.json()]).toMatchObject([404, { error: { message } }]);
});

test("a profile with an unknown flavor is stored, and its nodes fail with the reason", async () => {
  const request = { node: { name: "n1", profile_id: "odd" } };
  const made = await api.requestOk<{ node: { id: string } }>("POST", "/v1/nodes", request);
  const { node } = await api.requestOk<{ node: object }>("GET", `/v1/nodes/${made.node.id}`);
  const status_reason = "The flavor 'huge' is not known; specify a custom size as VCPUSxMIB, such as 1x512.";
  expect(node).toMatchObject({ status: "ERROR", status_reason });
  const spec = { ...PROFILE, properties: { ...PROFILE.properties, flavor: "huge" } };
  const tried = await api.request("POST", "/v1/profiles/validate", { profile: { spec } });
  expect([tried.statusCode, tried.json()]).toMatchObject([400, { error: { message: status_reason } }]);
});
