import { beforeEach, expect, test } from "vitest";

import type { InstanceReport } from "#shared/model/instance-reports.ts";
import { balancerSpecFor } from "#shared/elastic/balancer-backends.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic-clusters.ts";
import { makeHostView, clusterViewOf, withHosts } from "#test/support/instances/instance-builders.ts";
import { makeMember, type RegistryLog } from "#test/support/registry-log.ts";
import { moveInstance } from "#shared/instances/move-plans.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { versionOfLevel } from "#shared/registry/rules-level.ts";

let log: RegistryLog;
beforeEach(() => {
  log = withHosts(2);
  const own = { metadata: {}, by: "a" };
  const sizes = { min_size: 0, max_size: -1, desired_capacity: 2, timeout_s: 60 };
  const template = { kind: "fake", system: "none", memory: { min: 0, max: 0 }, vcpus: 1 } as const;
  const spec = { type: "", version: "", properties: {} };
  const policy = { id: "lb", name: "lb", kind: "senlin.policy.loadbalance-1.0", spec, by: "a" };
  const place = { host: "peer-2", memory_room: 1000 };
  log.must({ type: "profile.create", id: "p", name: "p", kind: "muster.instance-1.0", spec: {}, ...own });
  log.must({
    type: "elasticcluster.create",
    id: "farm",
    name: "farm",
    profile: "p",
    config: {},
    ...sizes,
    ...own,
  });
  const action = { id: "farm", action: "a" };
  log.must({ type: "elasticcluster.begin", ...action, name: "A", status: "resizing", reason: "" });
  log.must({
    type: "elasticcluster.grow",
    id: "farm",
    next_index: 1,
    template: { ...template, params: {}, disks: [], disk_template: "diskless" },
    nodes: [{ count: 2, region: null, zone: null, place }],
  });
  const made = nodes().map(({ id, instance }, i) => ({ id, instance, failure: null, port: 15_001 + i }));
  log.must({ type: "elasticnode.finished", nodes: made });
  log.must({ type: "elasticcluster.end", ...action });
  log.must({ type: "policy.create", ...policy });
  log.must({
    type: "elasticcluster.attach",
    id: "farm",
    binding: "b",
    policy: "lb",
    enabled: true,
    address: "10.0.0.1",
  });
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
  return balancerSpecFor(clusterView, "peer-1", log.state.elasticClusters.get("farm"))?.backends.map(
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

test("falls back to the instances of a silent agent only if no other is healthy", () => {
  const markFailed = (count: number): void => {
    for (const node of nodes().slice(0, count))
      log.state.elasticNodes.set(node.id, { ...node, status: "error" });
  };
  markFailed(1);
  expect(backendPorts("up", "dead")).toEqual([15_002]);
  markFailed(2);
  expect(backendPorts("up", "dead")).toEqual([15_001, 15_002]);
  expect(backendPorts("up", "alive")).not.toContain(15_001);
});

test("a moved instance avoids the host of its sibling, even if that host has the most room", () => {
  log.must({ type: "member.add", member: makeMember(3, { software_version: versionOfLevel(2) }) });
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
