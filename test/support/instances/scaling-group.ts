import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { withHosts } from "./instance-builders.ts";

/** Builds a registry of two hosts with the scaling group `farm`, whose two instances are active on host 2. */
export function withScalingGroup(policyKind: string, properties: object = {}): RegistryLog {
  const log = withHosts(2);
  const own = { metadata: {}, by: "a" };
  const sizes = { min_size: 0, max_size: -1, desired_capacity: 2, timeout_s: 60 };
  const template = { kind: "fake", system: "none", memory: { min: 0, max: 0 }, vcpus: 1 } as const;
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
  const made = nodesOfCluster(log.state, "farm").map(({ id, instance }, i) => ({
    id,
    instance,
    failure: null,
    port: 15_001 + i,
  }));
  log.must({ type: "elasticnode.finished", nodes: made });
  log.must({ type: "elasticcluster.end", ...action });
  const spec = { type: "", version: "", properties };
  log.must({ type: "policy.create", id: "policy", name: "policy", kind: policyKind, spec, by: "a" });
  const binding = { binding: "b", policy: "policy", enabled: true, address: "10.0.0.1" };
  log.must({ type: "elasticcluster.attach", id: "farm", ...binding });
  return log;
}
