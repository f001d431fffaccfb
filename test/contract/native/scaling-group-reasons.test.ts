import { expect, test } from "vitest";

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
