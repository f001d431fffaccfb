import { afterEach, beforeEach, expect, test } from "vitest";

import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";
import { startPlanner } from "#test/support/fakes/start-planner.ts";

// Every API trims whitespace around names and addresses, as tables and scripts produce it. Opaque values such as
// passwords and metadata are preserved.

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
});
afterEach(() => api[Symbol.asyncDispose]());

const VOLUME = { "openstack-api-version": "volume 3.7" };
const call = (method: "POST" | "PUT", url: string, payload: object) =>
  api.app.inject({ method, url, payload, headers: { ...ADMIN, ...(url.startsWith("/v3") ? VOLUME : {}) } });

async function expectSuccess(method: "POST" | "PUT", url: string, payload: object): Promise<void> {
  const response = await call(method, url, payload);
  expect(response.statusCode, response.body).toBeLessThan(300);
}

test("trims a bootstrap request's fields, except the password", async () => {
  const cluster = { name: " my.cluster\t", nodes: [" 10.0.0.1 ", ""] };
  const credentials = { username: " me@example.com ", password: " a b c d " };
  const response = await api.app.inject({
    method: "POST",
    url: "/v1/bootstrap/join_cluster",
    payload: { action: "join_cluster", cluster, credentials },
  });
  expect([response.statusCode, response.body]).toEqual([200, ""]);
  expect(api.bootstrap.started[0]?.request).toMatchObject({
    clusterName: "my.cluster",
    nodes: ["10.0.0.1"],
    credentials: { username: "me@example.com", password: " a b c d " },
  });
});

test("trims names and addresses in every API, but not cfg or metadata", async () => {
  await api.createCluster();
  startPlanner(api);
  const { registry } = api;
  await expectSuccess("POST", "/v1/users", {
    email: " bob@example.com ",
    password: " password ",
    role: "viewer",
  });
  expect(registry.state.users.has("bob@example.com")).toBe(true);

  await expectSuccess("POST", "/api/v1/zone", { name: " zone 1 " });
  expect(registry.state.zones.get(1)).toMatchObject({ name: "zone 1" });
  const [member] = registry.state.members.values();
  const cfg = { custom_proc_title: " mine " };
  await expectSuccess("POST", "/api/v1/registry/node", {
    zone_id: 1,
    uuid: `${member?.uuid} `,
    uri: " h:3301\n",
    cfg,
  });
  expect(registry.state.nodes.get(member?.uuid ?? "")).toMatchObject({ uri: "h:3301", cfg });

  await expectSuccess("POST", "/2/groups", { name: " hall " });
  await expectSuccess("POST", "/muster/v1/groups", { name: "cellar " });
  expect(
    registry.state.groups
      .values()
      .map(({ name }) => name)
      .toArray(),
  ).toEqual(["hall", "cellar"]);

  const cluster = { name: "web", binary: "nginx", hosts: [1] };
  await registry.submit({ type: "servicecluster.report", clusters: [cluster] }, { by: "agent" });
  await expectSuccess("PUT", "/v3/clusters/disable", { name: " web ", binary: "nginx " });

  const spec = { type: "muster.instance", version: 1, properties: { system: "web", memory: 64 } };
  await expectSuccess("POST", "/clustering/v1/profiles", {
    profile: { name: " p ", spec, metadata: { name: " x " } },
  });
  await expectSuccess("POST", "/clustering/v1/clusters", { cluster: { name: "farm ", profile_id: " p" } });
  expect(registry.state.profiles.values().toArray()).toMatchObject([
    { name: "p", metadata: { name: " x " } },
  ]);
  expect(registry.state.scalingGroups.values().toArray()).toMatchObject([{ name: "farm" }]);
});
