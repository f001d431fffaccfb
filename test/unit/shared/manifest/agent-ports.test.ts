import { describe, expect, test } from "vitest";

import { portFor } from "#shared/databases/plans/port-allocation.ts";
import { clusterWith, HOST, plan, withListener } from "#test/support/instances/planned-clusters.ts";

const group = (spec: object) => ({ scaling_groups: { web: { image: "app", ...spec } } });
const instance = (spec: object) => ({ instances: { one: { image: "app", ...spec } } });

describe.each([
  ["a group's port", (port: number, more?: object) => group({ port, ...more })],
  [
    "the fixed port of a group's instances",
    (port: number, more?: object) => group({ params: { port: String(port) }, ...more }),
  ],
  [
    "an instance's port",
    (port: number, more?: object) => instance({ params: { port: String(port) }, ...more }),
  ],
])("%s", (_what, manifest) => {
  test("cannot be an agent's, whether it is new or changed", () => {
    for (const view of [clusterWith(), clusterWith(manifest(8080))])
      expect(() => plan(withListener(view, { port: 9443 }), manifest(9443))).toThrow(
        /port 9443 is muster's own on .*api_listen/,
      );
  });

  test("that it already has does not block other changes", () => {
    const view = withListener(clusterWith(manifest(8008)), { port: 8008 });
    expect(plan(view, manifest(8008, { health: "/up" })).changes).toHaveLength(1);
  });
});

test("a site needs port 443, unless the load balancer has another address than the agent", () => {
  const site = group({ https: "shop.test" });
  expect(() => plan(withListener(clusterWith(), { port: 443 }), site)).toThrow("port 443 is muster's own");
  const elsewhere = clusterWith({}, { host: { ...HOST, balancer: "10.0.0.7" } });
  expect(plan(withListener(elsewhere, { port: 443, address: "10.0.0.8" }), site).changes).toHaveLength(1);
});

test("a database cannot have an agent's port, and is not given one", () => {
  const view = withListener(clusterWith(), { port: 10_000 });
  const databases = { cache: { engine: "redis", port: 10_000 } };
  expect(() => plan(view, { databases })).toThrow("port 10000 is muster's own");
  expect(portFor(view, { first: 10_000, last: 19_999 })).toBe(10_001);
});

test("a manifest waits for the load balancers if it changes a port or a site, but not for a release", () => {
  const waits = (manifest: object): boolean =>
    plan(clusterWith(group({ port: 8080 })), manifest).stages.some(({ text }) =>
      text.includes("load balancers"),
    );
  const manifests = [
    group({ port: 8081 }),
    instance({ https: "a.test" }),
    group({ port: 8080, params: { a: "b" } }),
  ];
  expect(manifests.map(waits)).toEqual([true, true, false]);
});

test("a manifest that HAProxy rejects fails again, until it is changed", () => {
  const balancing = { blocked: [], unserved: [], failure: "unknown keyword", isRejected: true as const };
  const view = clusterWith(group({ port: 8080 }), { host: { ...HOST, balancing } });
  expect(() => plan(view, group({ port: 8080 }))).toThrow("unknown keyword");
  expect(plan(view, group({ port: 8081 })).changes).toHaveLength(1);
});
