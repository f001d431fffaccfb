import { expect, test } from "vitest";

import {
  COMPLETE_UPGRADE_TASK,
  UPGRADE_TASK,
  upgradeSteps,
  type UpgradeSpec,
} from "#shared/databases/plans/upgrade-engine.ts";
import { makeHostView, clusterViewOf } from "#test/support/instances/instance-builders.ts";
import { databaseIn, SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

/** Plans an upgrade and lists its host tasks in order. A deferred step yields the nodes upgraded by then. */
function planned(
  spec: Omit<UpgradeSpec, "replicaset"> = {},
  hosts = [makeHostView(), makeHostView(), makeHostView()],
  writer = "a",
) {
  const log = withReplicaSet(["a", "b", "c"], { engine: "redis" });
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: writer, position: null, version: 1 });
  return upgradeSteps(clusterViewOf(log, hosts), databaseIn(log), { replicaset: SET, ...spec }).steps.flatMap(
    (step): (string | readonly string[])[] => {
      if (step.do === "plan") return [(step.order as { done: readonly string[] }).done];
      return step.do === "hosts" ? [`${step.work} ${step.tasks.map(({ peer }) => peer).join(" ")}`] : [];
    },
  );
}

test("upgrades replicas one at a time, and the primary last", () => {
  expect(planned()).toEqual([`${UPGRADE_TASK} peer-2`, `${UPGRADE_TASK} peer-3`, ["b", "c"]]);
  const complete = `${COMPLETE_UPGRADE_TASK} peer-1 peer-2 peer-3`;
  expect(planned({ done: ["b", "c"] })).toEqual([`${UPGRADE_TASK} peer-1`, complete]);
  // The primary changed during the upgrade.
  expect(planned({ done: ["b", "c"] }, undefined, "b")).toEqual([`${UPGRADE_TASK} peer-1`, complete]);
  expect(planned({ done: ["a", "b", "c"] })).toEqual([complete]);
});

test("skips unresponsive hosts", () => {
  const away = { liveness: "dead", report: null } as const;
  expect(planned({}, [makeHostView(), away, makeHostView()])).toEqual([`${UPGRADE_TASK} peer-3`, ["c"]]);
  expect(planned({}, [away, away, away])).toEqual([]);
});

test.each([
  ["safe", 2, 2, true],
  ["safe", 3, 2, true],
  ["safe", 3, 3, false],
  ["fast", 2, 2, false],
  ["fast", 1, 1, true],
] as const)(
  "a %s database of %d replicas, %d reachable, is warned that writes stop: %s",
  (durability, size, up, warns) => {
    const uuids = ["a", "b", "c"].slice(0, size);
    const log = withReplicaSet(uuids, { engine: "redis" });
    const clusterView = clusterViewOf(
      log,
      Array.from({ length: up }, () => makeHostView()),
    );
    const { steps } = upgradeSteps(clusterView, { ...databaseIn(log), durability }, { replicaset: SET });
    expect(JSON.stringify(steps).includes("accepts no writes")).toBe(warns);
  },
);
