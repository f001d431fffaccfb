import { Registry } from "prom-client";
import { afterEach, beforeEach, expect, test } from "vitest";

import { refreshTriggersOf } from "#agent/api/dashboard/watchable-urls.ts";
import { formatDatabase } from "#agent/cli/databases/format-database.ts";
import { statusCommands } from "#agent/cli/status/status-commands.ts";
import { workloadMetrics } from "#agent/telemetry/metrics/workload-metrics.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN, FakeApi, SELF_PEER } from "#test/support/fakes/fake-api.ts";
import {
  addShardedCluster,
  changeShard,
  changeTopology,
  reportSharding,
  routerWith,
  storageWith,
} from "#test/support/fakes/sharded-cluster.ts";

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster({ host: "a" });
  addShardedCluster(api);
});
afterEach(() => api[Symbol.asyncDispose]());

test("`muster status` shows the buckets per shard, unless the cluster does not use vshard", async () => {
  await using cli = await CliRunner.start(api, statusCommands);
  changeTopology(api, { replicaSets: [...api.registry.state.replicaSets.values()].toReversed() });
  reportSharding(api, "n1", storageWith(1, 98, { sending: 2 }));
  reportSharding(api, "n3", "down");
  expect(await cli.run("status")).toContain(
    "\n300 buckets: 98 on s1 (target 100), 100 on s2, ? on s3 (target 100); 2 moving\n",
  );
  changeTopology(api, { shardings: [{ name: "", bucketCount: 300 }] });
  for (const node of ["n1", "n2", "r"]) reportSharding(api, node, "no vshard");
  expect(await cli.run("status")).not.toContain("buckets");
});

test("a database shows its role, and a shard its weight", async () => {
  const shown = async (name: string) => {
    const response = await api.app.inject({ url: `/muster/v1/databases/sets/${name}`, headers: ADMIN });
    return /^sharding +(.*)/m.exec(formatDatabase(response.json<DatabaseAccess>(), 0))?.[1];
  };
  changeShard(api, "s2", { sharding: "shard", weight: 0 });
  changeShard(api, "s3", { sharding: "router" });
  expect(await Promise.all(["s1", "s2", "s3"].map(shown))).toEqual([
    "shard, weight 1",
    "shard, weight 0",
    "router",
  ]);
  changeTopology(api, { shardings: [] });
  expect(await shown("s1")).toBeUndefined();
});

test("metrics count buckets only on primaries, and take no label from a workload", async () => {
  const { registry, membership, clock } = api;
  const databases = async () => api.databases.get(SELF_PEER) ?? [];
  const metrics = new Registry();
  for (const metric of workloadMetrics({
    registry,
    membership,
    clock,
    databases,
    services: { reports: () => [] },
  }))
    metrics.registerMetric(metric);
  const buckets = { available_rw: 200, unknown: 100, invented: 1 };
  reportSharding(api, "r", routerWith(buckets, "UNKNOWN_BUCKETS", "X", "Y"));
  reportSharding(api, "n1", storageWith(1, 98, { sending: 2 }));
  reportSharding(api, "n2", storageWith(101, 200), { takesWrites: false });
  reportSharding(api, "n3", "down");
  expect((await metrics.metrics()).match(/^muster_sharding.* [1-9]\d*$/gm)).toEqual([
    'muster_sharding_buckets{database="s1",replicaset="s1",node="n1",state="active"} 98',
    'muster_sharding_buckets{database="s1",replicaset="s1",node="n1",state="sending"} 2',
    'muster_sharding_router_buckets{database="",replicaset="",node="r",state="available_rw"} 200',
    'muster_sharding_router_buckets{database="",replicaset="",node="r",state="unknown"} 100',
    'muster_sharding_alerts{database="",replicaset="",node="r",code="UNKNOWN_BUCKETS"} 1',
    'muster_sharding_alerts{database="",replicaset="",node="r",code="OTHER"} 2',
  ]);
});

test("the dashboard may watch the sharding status", () => {
  expect(refreshTriggersOf("/api/v1/sharding/status")).not.toBeNull();
});
