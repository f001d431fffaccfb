import { expect, test } from "vitest";

import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { tryCommand } from "#shared/registry/command-catalog.ts";
import { backupIntervalOf } from "#shared/registry/queries/backup-intervals.ts";
import { clusterWith, plan } from "#test/support/instances/planned-clusters.ts";

const VOLUMES = { image: "box", volumes: { "/data": "1G" } };
const [UPGRADE, LATER] = [1000 as EpochMs, 2000 as EpochMs];

const intervalsOf = ({ registry }: ClusterView) =>
  Object.fromEntries(registry.instances.values().map((one) => [one.name, backupIntervalOf(registry, one)]));

function upgraded(manifest: object): ClusterView {
  const view = clusterWith(manifest);
  expect(tryCommand(view.registry, { type: "level.raise", to: 6 }, UPGRADE)).toBeNull();
  return view;
}

test("an upgrade schedules no backup of existing volumes, but new volumes get a daily one", () => {
  const before = {
    instances: { old: VOLUMES, bare: { image: "box" } },
    scaling_groups: { pool: VOLUMES, plain: { image: "box", size: 0 } },
  };
  const view = upgraded(before);
  expect(Object.values(intervalsOf(view))).toEqual([undefined, undefined, undefined]);
  expect(plan(view, before, false, LATER).changes).toEqual([]);
  const after = {
    instances: {
      old: VOLUMES,
      bare: VOLUMES,
      new: VOLUMES,
      vm: { image: "os", disks: ["2G"] },
      cache: { ...VOLUMES, backup_interval_h: 0 },
    },
    scaling_groups: { pool: { ...VOLUMES, size: 2 }, plain: { ...VOLUMES, size: 1 } },
  };
  expect(intervalsOf(plan(view, after, false, LATER).view)).toStrictEqual({
    old: undefined,
    "pool-1": undefined,
    "pool-2": undefined,
    vm: undefined,
    cache: 0,
    bare: 24,
    new: 24,
    "plain-1": 24,
  });
});

test("an operator opts in without a restart, once all agents can back up volumes", () => {
  const opting = { ...VOLUMES, backup_interval_h: 12 };
  const before = { instances: { old: VOLUMES }, scaling_groups: { pool: VOLUMES } };
  for (const section of ["instances", "scaling_groups"])
    expect(() => plan(clusterWith(), { [section]: { one: opting } })).toThrow(
      "backups of programs and containers",
    );
  const draft = plan(
    upgraded(before),
    { instances: { old: opting }, scaling_groups: { pool: opting } },
    false,
    LATER,
  );
  expect([intervalsOf(draft.view), [...draft.losses.values()]]).toEqual([{ old: 12, "pool-1": 12 }, []]);
});
