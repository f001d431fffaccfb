import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";

// Tests the routing of paths shared by several APIs. For example, `/v1/nodes` belongs to Redis Enterprise unless the
// request names OpenStack's clustering service. The whole response follows the chosen API.

const CLUSTERING = { "OpenStack-API-Version": "clustering 1.5" };

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
});
afterEach(() => api[Symbol.asyncDispose]());

type Method = "GET" | "POST" | "DELETE";

const call = (url: string, headers: Record<string, string> = {}, method: Method = "GET") =>
  api.app.inject({ method, url, headers: { ...ADMIN, "x-request-id": "r-1", ...headers } });

test("a request for the clustering service never reaches the Redis API", async () => {
  const body = { email: "bob", password: "bob's own" };
  const headers = { ...ADMIN, ...CLUSTERING };
  const response = await api.app.inject({ method: "POST", url: "/v1/users", headers, payload: body });
  expect([response.statusCode, response.json()]).toMatchObject([404, { title: "Not Found" }]);
  expect(api.writes).toEqual([]);
});

test.each(["/v1/nodes", "/v1/nodes/1", "/v1/cluster", "/v1/clustersize", "/v1/bootstrap"])(
  "GET %s ignores headers that name other services",
  async (url) => {
    const plain = await call(url);
    expect(plain.body).not.toContain("clustering");
    const other = await call(url, { "OpenStack-API-Version": "compute 2.1" });
    expect([other.statusCode, other.body]).toEqual([plain.statusCode, plain.body]);
  },
);

test("other APIs ignore the service header", async () => {
  expect((await call("/api/v1/zone", CLUSTERING)).json()).toMatchObject({ status: true });
  expect((await call("/muster/v1/status", CLUSTERING)).statusCode).toBe(200);
});

describe("GET /", () => {
  const KEYSTONEAUTH = { "user-agent": "openstacksdk/0.101.0 keystoneauth1/5.0.0 python-requests/2.28.1" };

  test("goes to Cinder for volume clients and to Ganeti for other programs", async () => {
    const volumeVersions = await call("/", { "OpenStack-API-Version": "volume 3.70" });
    expect([volumeVersions.statusCode, volumeVersions.json()]).toMatchObject([
      300,
      { versions: [{ id: "v3.0" }] },
    ]);
    const browser = { accept: "*/*", "sec-fetch-dest": "empty", "user-agent": "Mozilla/5.0" };
    for (const headers of [browser, { accept: "*/*", "user-agent": "curl/7.88.1" }]) {
      expect((await call("/", headers)).json()).toMatchObject([{ uri: "/2" }, { uri: "/version" }]);
    }
  });

  test.each(["/", "/v1", "/v1/"])("%s goes to Senlin for clustering clients", async (url) => {
    for (const headers of [KEYSTONEAUTH, CLUSTERING]) {
      expect((await call(url, headers)).body).toContain("application/vnd.openstack.clustering-v1+json");
    }
    expect((await call("/v1/nodes", KEYSTONEAUTH)).json()).toEqual({ nodes: [] });
  });
});

describe("the clustering API", () => {
  test("serves a shared path only when requested", async () => {
    expect((await call("/v1/nodes", CLUSTERING)).json()).toEqual({ nodes: [] });
    expect((await call("/v1/nodes")).json()).toMatchObject([{ uid: 1 }]);
  });

  test("needs no header where no other API has the path", async () => {
    const lists = ["clusters", "profiles", "policies", "receivers", "actions", "events"] as const;
    for (const list of lists) expect((await call(`/v1/${list}?limit=5`)).json()).toEqual({ [list]: [] });
    expect((await call("/v1/profile-types")).statusCode).toBe(200);
    expect((await call("/v1/clusters/none")).json()).toMatchObject({
      error: { message: "The cluster 'none' could not be found." },
    });
  });

  test("uses its own error format for bad credentials, paths and methods", async () => {
    const titles = [
      await call("/v1/nodes", { ...CLUSTERING, authorization: "Basic eDp5" }),
      await call("/v1/users", { ...CLUSTERING, authorization: "Basic eDp5" }),
      await call("/v1/users", CLUSTERING),
      await call("/v1/nodes", CLUSTERING, "DELETE"),
    ].map((response) => response.json<{ title: string }>().title);
    expect(titles).toEqual(["Unauthorized", "Unauthorized", "Not Found", "Not Found"]);
    expect((await call("/v1/nodes", {}, "DELETE")).json()).toMatchObject({
      error_code: "method_not_allowed",
    });
  });

  test("is counted as senlin in metrics", async () => {
    await call("/v1/nodes", CLUSTERING);
    const { body } = await call("/muster/v1/metrics");
    expect(body).toContain('muster_http_requests_total{dialect="senlin",method="GET",status="200"} 1');
    expect(body).not.toContain('dialect="redis"');
  });
});
