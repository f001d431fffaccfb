import { expect, test } from "vitest";

import { usedPorts } from "#shared/databases/plans/port-allocation.ts";
import { joinStep } from "#shared/databases/plans/provision-replica-set.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";

test("the ports of a new database stay allocated between the start of its replicas and their registration", () => {
  const log = withHosts(1);
  const set = { replicaset: "s", name: "shop", engine: "redis", promise: "fast", memory: null } as const;
  const step = joinStep(
    { ...set, port: 10_000, nodes: [{ uuid: "a", peer: "peer-1", port: 20_000 }] },
    "peer-1",
  );
  log.must(jobCommand({ ops: [{ name: "CREATE_DATABASE", params: {}, steps: [step] }] }, { name: "agent" }));
  expect(usedPorts(log.state)).toEqual(new Set([10_000, 20_000]));
});
