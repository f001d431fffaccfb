import { expect, test } from "vitest";

import { switchoverSteps } from "#shared/databases/plans/switchover.ts";
import { makeHostView, clusterViewOf } from "#test/support/instances/instance-builders.ts";
import { databaseIn, SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

function makeReplicaSet() {
  const log = withReplicaSet(["a", "b", "c"], { engine: "redis" });
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  return log;
}

/** Plans a switchover and returns the candidates in order of preference, or the reason for its rejection. */
function planned(
  log: ReturnType<typeof makeReplicaSet>,
  to?: string,
  hosts: Parameters<typeof clusterViewOf>[1] = [makeHostView(), makeHostView(), makeHostView()],
): unknown {
  const { steps } = switchoverSteps(clusterViewOf(log, hosts), databaseIn(log), {
    replicaset: SET,
    ...(to && { to }),
  });
  const [step] = steps;
  if (step?.do === "fail") return (step.error.facts as { reason: string }).reason;
  if (step?.do === "hosts") return step.tasks.map(({ peer, params }) => [peer, params["to"]]);
  return step?.do;
}

test("the primary's host switches over to the best or the named replica", () => {
  const log = makeReplicaSet();
  expect(planned(log)).toEqual([["peer-1", ["b", "c"]]]);
  for (const name of ["c", "TNT3.public.i", "db-c", "tnt3.public.i:db-c"])
    expect(planned(log, name)).toEqual([["peer-1", ["c"]]]);
  expect(planned(log, "a")).toBe("answer");
  log.must({ type: "node.update", uuid: "b", cfg: { "replica-priority": 200 } });
  log.must({ type: "config.apply" });
  expect(planned(log)).toEqual([["peer-1", ["c", "b"]]]);
});

test("excludes a disabled or priority-0 replica and reports why", () => {
  const log = makeReplicaSet();
  log.must({ type: "node.update", uuid: "b", cfg: { "replica-priority": 0 } });
  log.must({ type: "config.apply" });
  expect(planned(log)).toEqual([["peer-1", ["c"]]]);
  expect(planned(log, "b")).toBe(
    "the replica on tnt2.public.i cannot be promoted: its replica-priority is 0",
  );
  log.must({ type: "replicaset.add_node", uuid: SET, node: "c", off: true });
  log.must({ type: "config.apply" });
  expect(planned(log)).toBe(
    "the replica on tnt2.public.i cannot be promoted: its replica-priority is 0; the replica on tnt3.public.i is disabled",
  );
  expect(planned(log, "host-9")).toMatch(/^host-9 has no replica; choose one of tnt1.public.i, /);
});

test("if the primary's host is unresponsive, the error points to automatic failover", () => {
  const log = makeReplicaSet();
  const hosts = [undefined, makeHostView(), makeHostView()];
  expect(planned(log, "b", hosts)).toMatch(
    /is not responding; automatic failover will promote another replica shortly$/,
  );
  log.must({ type: "cluster.configure", automatic_failover: false });
  expect(planned(log, "b", hosts)).toMatch(/run `muster cluster set --automatic-failover on`$/);
});
