import { expect, test } from "vitest";

import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { backupIntervalOf } from "#shared/registry/queries/backup-intervals.ts";
import { clusterWith, plan } from "#test/support/instances/planned-clusters.ts";

const VOLUMES = { image: "box", volumes: { "/data": "1G" } };

const intervalsOf = ({ registry }: ClusterView) =>
  Object.fromEntries(registry.instances.values().map((one) => [one.name, backupIntervalOf(one)]));

test("volumes get a daily backup by default, and the disks of a VM none", () => {
  const view = clusterWith({
    instances: {
      app: VOLUMES,
      bare: { image: "box" },
      vm: { image: "os", disks: ["2G"] },
      cache: { ...VOLUMES, backup_interval_h: 0 },
    },
    scaling_groups: { pool: VOLUMES },
  });
  expect(intervalsOf(view)).toStrictEqual({
    app: 24,
    bare: undefined,
    vm: undefined,
    cache: 0,
    "pool-1": 24,
  });
});

test("another interval needs no restart", () => {
  const manifestOf = (spec: object) => ({ instances: { app: spec }, scaling_groups: { pool: spec } });
  const draft = plan(clusterWith(manifestOf(VOLUMES)), manifestOf({ ...VOLUMES, backup_interval_h: 12 }));
  expect([intervalsOf(draft.view), [...draft.losses.values()]]).toEqual([{ app: 12, "pool-1": 12 }, []]);
});
