import { expect, test } from "vitest";

import { workloadsOn } from "#shared/planner/host-workloads.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";

test("a primary counts as on its host until its successor has the role", () => {
  const log = withReplicaSet(["a", "b", "c"], { engine: "redis" });
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  const stepsOn = (peer: string) =>
    workloadsOn(clusterViewOf(log, [makeHostView(), makeHostView(), makeHostView()]), peer, true).flatMap(
      ({ move }) => move().steps ?? [],
    );
  const switchover = [{ tasks: [{ peer: "peer-1", params: { node: "a", to: ["b", "c"] } }] }];
  expect(stepsOn("peer-1")).toMatchObject(switchover);
  expect(stepsOn("peer-2")).toEqual([]);
  const { term = 0 } = log.state.masters.get(SET) ?? {};
  log.must({ type: "master.release", replicaset: SET, term, next: "b", version: 1, reason: "a test" });
  expect(stepsOn("peer-1")).toMatchObject(switchover);
});
