import { afterAll, beforeAll, expect, test } from "vitest";

import { SenlinFixture, PROFILE } from "./senlin-fixture.ts";

// Tests node replacement errors and behaviour that depends on the client's version.

let api: SenlinFixture;
beforeAll(async () => {
  api = await SenlinFixture.started();
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "p1", spec: PROFILE } });
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "p2", spec: PROFILE } });
  for (const name of ["c1", "c2"]) {
    const cluster = {
      name,
      profile_id: "p1",
      desired_capacity: 1,
      config: { "node.name.format": `${name}-$I` },
    };
    await api.requestOk("POST", "/v1/clusters", { cluster });
  }
  await api.requestOk("POST", "/v1/nodes", { node: { name: "free", profile_id: "p1" } });
});
afterAll(() => api[Symbol.asyncDispose]());

test.each([
  [{ lost: "free" }, "Original nodes not found: ['lost']."],
  [{ "c1-1": "lost" }, "Replacement nodes not found: ['lost']."],
  [{ "c1-1": "c2-1" }, "Nodes ['c2-1'] already member of a cluster."],
  [
    { "c1-1": "lost", gone: "free" },
    "Original nodes not found: ['gone'].\nReplacement nodes not found: ['lost'].",
  ],
])("replacing %j is refused", async (nodes, message) => {
  const response = await api.request("POST", "/v1/clusters/c1/actions", { replace_nodes: { nodes } });
  expect([response.statusCode, response.json()]).toMatchObject([400, { error: { message } }]);
});

test.each([
  ["1.5", true, "c1"],
  ["1.6", false, "c2"],
])("`profile_only` in API version %s also updates nodes: %s", async (version, isNew, cluster) => {
  const profileOf = async (path: string): Promise<string> => {
    const shown = await api.requestOk<Record<string, { profile_name: string }>>("GET", path);
    return Object.values(shown)[0]?.profile_name ?? "";
  };
  const change = { cluster: { profile_id: "p2", profile_only: true } };
  const response = await api.request("PATCH", `/v1/clusters/${cluster}`, change, {
    version: `clustering ${version}`,
  });
  expect(response.statusCode).toBe(202);
  await api.settle();
  expect(await profileOf(`/v1/clusters/${cluster}`)).toBe("p2");
  expect(await profileOf(`/v1/nodes/${cluster}-1`)).toBe(isNew ? "p2" : "p1");
});

test("a cluster node keeps its requested profile after a recovery", async () => {
  const level3Api = await SenlinFixture.started();
  await using _ = level3Api;
  const small = { ...PROFILE, properties: { ...PROFILE.properties, flavor: "1x64" } };
  await level3Api.requestOk("POST", "/v1/profiles", { profile: { name: "p1", spec: PROFILE } });
  await level3Api.requestOk("POST", "/v1/profiles", { profile: { name: "small", spec: small } });
  await level3Api.requestOk("POST", "/v1/clusters", {
    cluster: { name: "c1", profile_id: "p1", desired_capacity: 1 },
  });
  const spec = { name: "n", profile_id: "small", cluster_id: "c1" };
  const { node } = await level3Api.requestOk<{ node: { id: string; profile_name: string } }>(
    "POST",
    "/v1/nodes",
    {
      node: spec,
    },
  );
  expect(node.profile_name).toBe("small");
  await level3Api.requestOk("POST", `/v1/nodes/${node.id}/actions`, { recover: { operation: "RECREATE" } });
  expect(await level3Api.requestOk("GET", `/v1/nodes/${node.id}?show_details=true`)).toMatchObject({
    node: { profile_name: "small", status: "ACTIVE", details: { flavor: "1x64" } },
  });
  expect((await level3Api.request("DELETE", "/v1/profiles/small")).statusCode).toBe(409);
});

test("events have a null cluster for gophercloud, which cannot parse it", async () => {
  const eventFor = async (headers: Record<string, string>) =>
    (await api.request("GET", "/v1/events?limit=1", undefined, { headers })).json<{ events: object[] }>()
      .events[0];
  const whole = await eventFor({});
  expect(whole).toMatchObject({ cluster: { name: "c1" } });
  expect(await eventFor({ "user-agent": "Terraform/1.5 gophercloud/2.0.0" })).toEqual({
    ...whole,
    cluster: null,
  });
});

test("complete_lifecycle accepts an action that is not waiting, but not an unknown one", async () => {
  const { action } = await api.requestOk<{ action: string }>("POST", "/v1/clusters/c2/actions", {
    check: {},
  });
  const completeLifecycle = (token: string) =>
    api.request("POST", "/v1/clusters/c2/actions", { complete_lifecycle: { lifecycle_action_token: token } });
  const known = await completeLifecycle(action);
  expect([known.statusCode, known.json()]).toEqual([202, { action }]);
  expect((await completeLifecycle(crypto.randomUUID())).statusCode).toBe(404);
});
