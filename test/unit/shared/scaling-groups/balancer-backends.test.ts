import { beforeEach, expect, test } from "vitest";

import type { InstanceReport } from "#shared/model/instance-reports.ts";
import { balancerSpecFor } from "#shared/scaling-groups/balancer-backends.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { makeHostView, clusterViewOf } from "#test/support/instances/instance-builders.ts";
import { withScalingGroup } from "#test/support/instances/scaling-group.ts";
import { makeMember, type RegistryLog } from "#test/support/registry-log.ts";
import { moveInstance } from "#shared/instances/move-plans.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

let log: RegistryLog;
beforeEach(() => {
  log = withScalingGroup("senlin.policy.loadbalance-1.0");
});

const nodes = () => nodesOfCluster(log.state, "farm");

/** Returns the backend ports of host 1's load balancer when host 2 reports `state` for the first instance. */
function backendPorts(
  state: InstanceReport["state"] | null,
  liveness: "alive" | "suspect" | "dead" = "alive",
) {
  const [{ instance } = { instance: "" }] = nodes();
  const report = { uuid: instance, memory: 0, vcpus: 1, why: "" };
  const hostStatus = makeHostView({ instances: state === null ? [] : [{ ...report, state }] });
  const clusterView = clusterViewOf(log, [makeHostView(), { ...hostStatus, liveness }]);
  return balancerSpecFor(clusterView, "peer-1", log.state.scalingGroups.get("farm"))?.backends.map(
    ({ port }) => port,
  );
}

test.each<[InstanceReport["state"] | null, readonly number[]]>([
  ["up", [15_001, 15_002]],
  ["starting", [15_002]],
  ["failed", [15_002]],
  ["stopping", [15_002]],
  // The host has not reported the instance yet.
  [null, [15_001, 15_002]],
])("selects backends when an instance is reported as %s", (state, ports) => {
  expect(backendPorts(state)).toEqual(ports);
});

test("ignores the reports of a dead host", () => {
  expect(backendPorts("failed", "suspect")).toEqual([15_002]);
  expect(backendPorts("failed", "dead")).toEqual([15_001, 15_002]);
});

test("does not return to the instances of a host that has shut down", () => {
  const { report } = makeHostView();
  const gone = { liveness: "dead" as const, report: report && { ...report, shutdown: { isReboot: true } } };
  const view = clusterViewOf(log, [makeHostView(), gone]);
  expect(balancerSpecFor(view, "peer-1", log.state.scalingGroups.get("farm"))?.backends).toEqual([]);
});

function markFailed(count: number): void {
  for (const node of nodes().slice(0, count)) log.state.groupNodes.set(node.id, { ...node, status: "error" });
}

test("falls back to the instances of a silent agent only if no other is healthy", () => {
  markFailed(1);
  expect(backendPorts("up", "dead")).toEqual([15_002]);
  markFailed(2);
  expect(backendPorts("up", "dead")).toEqual([15_001, 15_002]);
});

test("keeps an instance between its agent's return and the leader's record of it", () => {
  markFailed(2);
  expect(backendPorts("up")).toEqual([15_001, 15_002]);
  expect(backendPorts("failed")).toEqual([15_002]);
});

test("does not fall back to an instance that failed a rollout's health check", () => {
  const action = { id: "farm", action: "update" };
  log.must({
    type: "elasticcluster.begin",
    ...action,
    name: "CLUSTER_UPDATE",
    status: "updating",
    reason: "",
  });
  for (const node of nodes())
    log.state.groupNodes.set(node.id, { ...node, status: "error", action: "update" });
  expect(backendPorts("up")).not.toContain(15_001);
});

test("a moved instance avoids the host of its sibling, even if that host has the most room", () => {
  log.must({ type: "member.add", member: makeMember(3) });
  log.must({ type: "member.activate", peer: "peer-3" });
  const [moved, sibling] = nodes().map(({ instance }) => log.state.instances.get(instance)) as [
    Instance,
    Instance,
  ];
  log.state.instances.set(sibling.uuid, { ...sibling, host: "peer-1" });
  const offer = { systems: [{ name: "none", kind: "fake" as const }] };
  const hosts = [
    makeHostView(offer, { memory: 65_536 }),
    makeHostView(offer),
    makeHostView(offer, { memory: 1024 }),
  ];
  const sized = { ...moved, memory: { min: 512, max: 512 } };
  expect(moveInstance(clusterViewOf(log, hosts), sized).host?.peer).toBe("peer-3");
});
