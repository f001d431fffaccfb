import { clusterSubject, orderJobSpec } from "#shared/scaling-groups/action-job-specs.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";

/** Creates the empty scaling groups `a` and `b`. */
export const CREATE_CLUSTERS: readonly Command[] = [
  {
    type: "profile.create",
    id: "p",
    name: "p",
    kind: "muster.instance-1.0",
    spec: { type: "muster.instance", version: "1.0", properties: { system: "web", memory: 16 } },
    metadata: {},
    by: "admin",
  },
  ...["a", "b"].map((id): Command => ({
    type: "elasticcluster.create",
    id,
    name: id,
    profile: "p",
    min_size: 0,
    max_size: 9,
    desired_capacity: 0,
    timeout_s: 60,
    metadata: {},
    config: {},
    by: "admin",
  })),
];

/** Changes the cluster's version without touching any instance. */
export const resize = (id: string): Command => ({ type: "elasticcluster.set", id, max_size: 5 });

/** A job that needs a plan, and then changes the cluster's name. */
export function renameJob(id: string, name = "renamed"): JobSpec {
  return orderJobSpec(
    { action: `${id}-${name}`, cause: "RPC Request", inputs: {} },
    clusterSubject({ id, name: id, timeoutS: 60 }),
    { what: "update", changes: { name }, profileOnly: false },
  );
}
