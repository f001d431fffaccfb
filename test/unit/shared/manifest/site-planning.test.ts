import { describe, expect, test } from "vitest";

import { planHaproxy } from "#shared/scaling-groups/haproxy/host-plan.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { balancerIssues } from "#shared/issues/balancers.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import type { BalancerReport } from "#shared/model/balancer-report.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { clusterWith, plan } from "#test/support/instances/planned-clusters.ts";

const certificate = { secret: "cert" };
const OWN = { host: "shop.test", certificate };
const shop = (https: unknown, others = {}) => ({
  scaling_groups: { shop: { image: "app", https }, ...others },
});

function frontendsOf(view: ClusterView): readonly string[] {
  const { frontends } = planHaproxy(view, {
    threads: 1,
    trusted: [],
    ipv6: "off",
    member: view.registry.members.values().next().value ?? expect.unreachable(),
    offer: { defaultBalancer: "0.0.0.0" },
    addresses: new Map(),
    sites: sitesOf(view.registry),
    certificates: new Map([["shop.test", { fingerprint: "" }]]),
    thumbprint: null,
  });
  return frontends.map(({ name, binds }) => `${name.split("-")[0]} ${binds.map(({ port }) => port).join()}`);
}

test.each([
  ["Shop.test", { host: "shop.test" }],
  ["shop.test/", { host: "shop.test" }],
  ["shop.test/API/v1/", { host: "shop.test", path: "/API/v1" }],
  [["a.test", "A.test"], { host: "a.test" }],
  [
    { host: ["a.test", "*.a.test"], certificate },
    { host: ["a.test", "*.a.test"], certificate },
  ],
])("the site %j is stored in one form", (https, stored) => {
  expect(sitesOf(clusterWith(shop(https)).registry)[0]?.https).toEqual({ ...stored, redirect: true });
});

test.each([
  ["*.shop.test", "cannot obtain one for the wildcard"],
  ["10.0.0.1", "is not a domain name"],
  ["https://shop.test", "must be a host name"],
  [{ host: "shop.test", path: "/a }" }, "must be a path prefix"],
] as const)("the site %j is refused", (https, message) => {
  expect(() => clusterWith(shop(https))).toThrow(message);
});

test("two sites may share a name, but not a name and a path", () => {
  const api = (https: string) => shop("shop.test/api", { api: { image: "app", https } });
  expect(sitesOf(clusterWith(api("shop.test")).registry)).toHaveLength(2);
  expect(() => clusterWith(api("shop.test/api/"))).toThrow("already serves shop.test/api");
});

describe("port 80", () => {
  test("opens for a new site, unless it declines or a group has that port", () => {
    expect(frontendsOf(clusterWith(shop(OWN)))).toEqual(["http 80", "https 443"]);
    const declined = clusterWith(shop({ ...OWN, redirect: false }));
    expect(frontendsOf(plan(declined, shop(OWN)).view)).toEqual(["https 443"]);
    expect(frontendsOf(clusterWith(shop(OWN, { web: { image: "app", port: 80 } })))).toEqual([
      "https 443",
      "port 80",
    ]);
  });
});

test("status names what load balancers cannot do, once for all hosts", () => {
  const { registry } = clusterWith(shop(OWN));
  const issuesWith = (report: Partial<BalancerReport>, status: "active" | "error") => {
    for (const node of registry.groupNodes.values())
      registry.groupNodes.set(node.id, { ...node, status, port: 1 });
    const view = () => makeHostView({ balancing: { blocked: [], unserved: [], ...report } });
    return balancerIssues({ registry, membership: { view } } as unknown as IssueContext).map(
      ({ summary }) => summary,
    );
  };
  const report = {
    unserved: [...registry.scalingGroups.keys()],
    blocked: [{ port: 80, code: "EADDRINUSE" }],
  };
  const blocked = expect.stringMatching(/tnt1.*, tnt2.* cannot listen on port 80 \(in use\)$/);
  expect(issuesWith(report, "active")).toEqual([
    expect.stringMatching(/has no backend for scaling group shop$/),
    blocked,
  ]);
  expect(issuesWith(report, "error")).toEqual([blocked]);
});
