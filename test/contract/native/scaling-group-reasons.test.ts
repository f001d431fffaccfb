import { expect, test } from "vitest";

import { policiesWith } from "#shared/contract/scaling-group-policies.ts";
import type { Policy } from "#shared/registry/records/profile-and-policy.ts";
import { healthyResult, unhealthyResult } from "#shared/scaling-groups/plans/cluster-actions.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";
import { withScalingGroup } from "#test/support/instances/scaling-group.ts";

test("a scaling group and its instances have reasons without Senlin's terms", async () => {
  await using api = new FakeApi();
  await api.createCluster({ host: "a" });
  const log = withScalingGroup("senlin.policy.batch-1.0");
  const nodes = nodesOfCluster(log.state, "farm").map(({ id }, i) =>
    i === 0 ? healthyResult(id) : unhealthyResult(id),
  );
  log.must({ type: "elasticnode.found", nodes });
  const { scalingGroups, groupNodes, profiles, policies } = log.state;
  Object.assign(api.registry.state, { scalingGroups, groupNodes, profiles, policies });
  const response = await api.app.inject({ url: "/muster/v1/elastic-clusters/farm", headers: ADMIN });
  expect(response.json()).toMatchObject({
    reason: "fewer instances are active than the desired 2",
    instances: [{ reason: "Running" }, { reason: "Not known to be running" }],
  });
});

test.each([
  ["only stands for a port", {}, true],
  ["says more than a port", { pool: { lb_method: "LEAST_CONNECTIONS" } }, undefined],
])("marks a load-balancing policy as implied or not, if it %s", async (_what, more, isImplied) => {
  await using api = new FakeApi();
  await api.createCluster({ host: "a" });
  const properties = { ...policiesWith({}, { port: 8080 })["balance"]?.properties, ...more };
  const { scalingGroups, profiles, policies } = withScalingGroup(
    "senlin.policy.loadbalance-1.3",
    properties,
  ).state;
  policies.set("policy", { ...(policies.get("policy") as Policy), name: "balance" });
  Object.assign(api.registry.state, { scalingGroups, profiles, policies });
  const response = await api.app.inject({ url: "/muster/v1/elastic-clusters/farm", headers: ADMIN });
  expect(response.json().policies).toEqual([
    { name: "balance", type: "senlin.policy.loadbalance-1.3", enabled: true, is_implied: isImplied },
  ]);
});
