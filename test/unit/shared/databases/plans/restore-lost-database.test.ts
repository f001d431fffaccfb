import { expect, test } from "vitest";

import { databaseSteps } from "#shared/databases/plans/plan-dispatch.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";

/** Plans a restore of the Redis `shop`, whose three replicas are lost. `installed` lists the engines of each host. */
function plan(installed: readonly string[], engine: EngineKind = "redis") {
  const log = withReplicaSet(["a", "b", "c"], {
    engine: "redis",
    nodeOf: () => ({ cfg: { maxmemory: 2 ** 26 } }),
    set: { name: "shop", port: 10_007, copies: 3 },
  });
  for (const peer of log.state.members.keys()) log.must({ type: "member.update", peer, engines: [] });
  const hosts = installed.map((one) => {
    const { liveness, report } = makeHostView();
    return { liveness, report: report && { ...report, engines: [one] } };
  });
  const order = {
    replicaset: SET,
    backup: "id",
    from: "peer-2",
    replicas: { engine, uuids: ["x", "y", "z"] },
  };
  return databaseSteps(clusterViewOf(log, hosts), { what: "restore_database", ...order });
}

test("new replicas get the former ports, and the host that found the backup loads it", () => {
  const nodes = ["peer-2", "peer-1", "peer-3"].map((peer) => ({ peer, port: 3301 }));
  expect(plan(["redis", "redis", "redis"]).steps).toMatchObject([
    { work: "databases.host" },
    { work: "databases.join", tasks: [{ params: { port: 10_007, nodes } }] },
    { work: "databases.restore", tasks: [{ peer: "peer-2", params: { node: "x", backup: "id" } }] },
  ]);
});

test("with too few hosts, the database returns with fewer replicas and says so", () => {
  const { steps, log } = plan(["redis", "tarantool", "tarantool"]);
  expect(steps[0]).toMatchObject({ tasks: [{ peer: "peer-1" }] });
  expect(steps[1]).toMatchObject({ tasks: [{ params: { grows_to: 3 } }] });
  expect(log.at(-1)).toContain("Only 1 of its 3 replicas fit");
});

test.each([
  ["no host has the engine", "redis", "does not have redis"],
  ["the backup is from another engine", "tarantool", "this database runs redis"],
] as const)("nothing is created if %s", (_, engine, reason) => {
  expect(plan(["tarantool", "tarantool", "tarantool"], engine).steps).toMatchObject([
    { do: "fail", error: { facts: { reason: expect.stringContaining(reason) } } },
  ]);
});
