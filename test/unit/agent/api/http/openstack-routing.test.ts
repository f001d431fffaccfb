import { expect, test } from "vitest";

import { routedUrl } from "#agent/api/http/openstack-routing.ts";

const routed = (url: string, versions?: string): string =>
  routedUrl({ url, headers: versions === undefined ? {} : { "openstack-api-version": versions } });
const fromAgent = (url: string, agent: string): string =>
  routedUrl({ url, headers: { "user-agent": agent } });

test.each([
  "clustering 1.5",
  "clustering latest",
  "Clustering 1.0",
  "CLUSTERING\t1.0",
  "clustering",
  " clustering  1.5 ",
  "compute 2.1, clustering 1.5",
  "compute 2.1,clustering 1.5,volume 3.0",
])("version header %j selects the clustering API", (versions) => {
  expect(routed("/v1/nodes", versions)).toBe("/clustering/v1/nodes");
});

test.each([
  undefined,
  "",
  "1.5",
  "compute 2.1",
  "compute 2.1, volume 3.0",
  "compute clustering",
  "clusterings 1.5",
  "re-clustering 1.5",
  "clustering-x 1.5",
])("version header %j does not select the clustering API", (versions) => {
  expect(routed("/v1/nodes", versions)).toBe("/v1/nodes");
});

test.each([
  ["/v1", "/clustering/v1"],
  ["/v1/", "/clustering/v1/"],
  ["/v1?limit=2", "/clustering/v1?limit=2"],
  ["/v1/nodes?limit=2", "/clustering/v1/nodes?limit=2"],
  ["/", "/clustering/"],
  ["/?x", "/clustering/?x"],
  ["/clusters", "/clusters"],
  ["/v10/nodes", "/v10/nodes"],
  ["/api/v1/zone", "/api/v1/zone"],
  ["/muster/v1/status", "/muster/v1/status"],
  ["/bootstrap", "/bootstrap"],
  ["*", "*"],
])("the clustering header reroutes only shared paths: %s goes to %s", (url, target) => {
  expect(routed(url, "clustering 1.5")).toBe(target);
});

test.each([
  ["/v1/actions", "/clustering/v1/actions"],
  [
    "/v1/actions/a1b2c3d4-0000-4000-8000-000000000000",
    "/clustering/v1/actions/a1b2c3d4-0000-4000-8000-000000000000",
  ],
  ["/v1/actions/12ab", "/clustering/v1/actions/12ab"],
  ["/v1/actions/12", "/v1/actions/12"],
  ["/v1/actions/12/", "/v1/actions/12/"],
  ["/v1/actions/bdb/1", "/v1/actions/bdb/1"],
])("without the header, numeric action ids belong to Redis Enterprise: %s goes to %s", (url, target) => {
  expect(routed(url)).toBe(target);
});

test.each([
  ["/", "/volume/"],
  ["/?x", "/volume/?x"],
  ["/clusters?name=x", "/volume/clusters?name=x"],
  ["/clusters/x", "/volume/clusters/x"],
  ["/clusters2", "/clusters2"],
  ["/v3/clusters", "/v3/clusters"],
  ["/v1/nodes", "/v1/nodes"],
  ["/muster/v1/status", "/muster/v1/status"],
])("the volume header reroutes only shared paths: %s goes to %s", (url, target) => {
  expect(routed(url, "compute 2.1, volume 3.70")).toBe(target);
});

test("routes OpenStack clients to the clustering API by User-Agent, on shared paths only", () => {
  const client = "openstacksdk/0.101.0 keystoneauth1/5.0.0 python-requests/2.28.1 CPython/3.11.2";
  for (const url of ["/", "/v1", "/v1/", "/v1?x", "/v1/nodes"])
    expect(fromAgent(url, client)).toBe(`/clustering${url}`);
  for (const url of ["/v3", "/version"]) expect(fromAgent(url, client)).toBe(url);
  expect(fromAgent("/v1", "curl/7.88.1")).toBe("/v1");
});
