import { expect, test } from "vitest";

import { createDatabaseSteps, type SetSpec } from "#shared/databases/plans/provision-replica-set.ts";
import { HOST_TASK } from "#shared/databases/plans/provisioning-tasks.ts";
import { hostsFor, memoryOf } from "#shared/databases/plans/replica-placement.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { isWarningLine } from "#shared/lib/log-warnings.ts";
import { databaseJobSpec } from "#shared/databases/plans/plan-dispatch.ts";
import { makeHostView, clusterViewOf, withHosts } from "#test/support/instances/instance-builders.ts";

const SPEC: SetSpec = {
  replicaset: "s",
  name: "shop",
  engine: "redis",
  promise: "fast",
  memory: 2 ** 30,
  port: null,
  copies: ["a", "b"],
};

/** Returns the report of a host with the given engines and `memory` MiB, all free. */
function host(engines: readonly string[], memory = 8192) {
  const { liveness, report } = makeHostView({}, { memory });
  if (report === null) return { liveness, report };
  const facts = { ...report.facts, static: { ...report.facts.static, memory_total: memory * 2 ** 20 } };
  return { liveness, report: { ...report, facts, engines } };
}

/** Returns the hosts chosen in a plan's first step, or the planning error. */
function plannedHosts({ steps: [first] }: ReturnType<typeof createDatabaseSteps>): unknown {
  if (first?.do === "fail") return first.error;
  return first?.do === "hosts" && first.work === HOST_TASK ? first.tasks.map(({ peer }) => peer) : null;
}

test("places replicas on hosts with the engine and enough memory, preferring different racks", () => {
  const log = withHosts(5);
  const rack = (peer: string, rack_id: string) => log.must({ type: "member.configure", peer, rack_id });
  for (const [peer, name] of [
    ["peer-1", "a"],
    ["peer-2", "a"],
    ["peer-3", "b"],
  ] as const)
    rack(peer, name);
  const clusterView = clusterViewOf(log, [
    host(["redis"]),
    host(["redis"], 9000),
    host(["redis"], 4000),
    host(["tarantool"]),
    host(["redis"], 1000),
  ]);
  expect(plannedHosts(createDatabaseSteps(clusterView, SPEC))).toEqual(["peer-2", "peer-3"]);
  expect(plannedHosts(createDatabaseSteps(clusterView, { ...SPEC, copies: ["a", "b", "c", "d"] }))).toEqual({
    kind: "change_refused",
    facts: {
      what: "create the database shop",
      reason:
        "too few hosts can run a replica (4 needed, 3 eligible); tnt4.public.i does not have redis (install redis-server); tnt5.public.i has too little memory: 1000 MiB free, 1536 MiB needed",
    },
  });
});

test("a host without memory for Redis's replica buffer is the last choice, and gets a warning", () => {
  const [tight, roomy] = [host(["redis", "tarantool"], 1600), host(["redis", "tarantool"], 1800)];
  const log = withHosts(3);
  // A host with fewer databases would otherwise be preferred.
  for (const peer of ["peer-2", "peer-3"])
    log.must({ type: "member.update", peer, engines: [{ uuid: peer, name: "other", engine: "redis" }] });
  const view = clusterViewOf(log, [tight, roomy, roomy]);
  const warningsOf = (spec: SetSpec) => createDatabaseSteps(view, spec).log.filter(isWarningLine);
  expect(plannedHosts(createDatabaseSteps(view, SPEC))).toEqual(["peer-2", "peer-3"]);
  expect(warningsOf(SPEC)).toEqual([]);
  const all = { ...SPEC, copies: ["a", "b", "c"] };
  expect(plannedHosts(createDatabaseSteps(view, all))).toHaveLength(3);
  const warning = expect.stringMatching(/^warning: tnt1.* shop.* buffer \(1600 MiB free, 1792 MiB needed\)/);
  expect(warningsOf(all)).toEqual([warning]);
  expect(warningsOf({ ...all, engine: "tarantool" })).toEqual([]);
  const without = new Set(["peer-2", "peer-3"]);
  expect(hostsFor(view, { ...SPEC, count: 1, without })).toHaveProperty("warnings", [warning]);
});

test("another rack outweighs memory for the replica buffer", () => {
  const log = withHosts(3);
  for (const [i, rack_id] of ["a", "a", "b"].entries())
    log.must({ type: "member.configure", peer: `peer-${i + 1}`, rack_id });
  const view = clusterViewOf(log, [host(["redis"]), host(["redis"]), host(["redis"], 1600)]);
  expect(plannedHosts(createDatabaseSteps(view, { ...SPEC, apart: true }))).toEqual(["peer-1", "peer-3"]);
});

test("a replica buffer that does not fit beside other databases' limits refuses no host", () => {
  const log = withHosts(1);
  log.must({ type: "zone.create", name: "zone" });
  log.must({ type: "member.update", peer: "peer-1", engines: [{ uuid: "x", name: "x", engine: "redis" }] });
  log.must({ type: "node.register", uuid: "x", zone_id: 1, uri: "x:1", cfg: { maxmemory: 3 * 2 ** 30 } });
  const plan = createDatabaseSteps(clusterViewOf(log, [host(["redis"], 4096)]), { ...SPEC, copies: ["a"] });
  expect(plannedHosts(plan)).toEqual(["peer-1"]);
  expect(plan.log.at(-1)).toContain("buffer (its databases already reserve 3072 of 4096 MiB)");
});

test("a new safe database is reported only once its replicas can confirm writes", () => {
  const view = clusterViewOf(withHosts(2), [host(["redis"]), host(["redis"])]);
  const waits = (fields: Partial<SetSpec>) =>
    JSON.stringify(createDatabaseSteps(view, { ...SPEC, ...fields })).includes("databases.await_ready");
  expect([waits({ promise: "safe" }), waits({ promise: "fast" })]).toEqual([true, false]);
});

test("skips ports in use on any host", () => {
  const log = withHosts(3);
  const { liveness, report } = host([]);
  const other = { liveness, report: report && { ...report, takenPorts: [10_000, 20_000, 20_001] } };
  const { steps } = createDatabaseSteps(clusterViewOf(log, [host(["redis"]), host(["redis"]), other]), SPEC);
  const ports = steps.flatMap((step) => (step.do === "hosts" ? (step.tasks[0]?.params["port"] ?? []) : []));
  expect(ports).toEqual([20_002, 10_001]);
});

test("concurrently created databases get different ports", () => {
  const log = withHosts(2);
  const clusterView = clusterViewOf(log, [host(["redis"]), host(["redis"])]);
  const plan = createDatabaseSteps(clusterView, SPEC);
  const spec = databaseJobSpec({ what: "create_database", set: SPEC }, "shop");
  log.must(jobCommand({ ...spec, ops: [{ name: "X", params: {}, steps: plan.steps }] }, { name: "a" }));
  const portsOf = ({ steps }: typeof plan) =>
    steps.flatMap((step) => (step.do === "hosts" ? (step.tasks[0]?.params["port"] ?? []) : []));
  expect(portsOf(plan)).toEqual([20_000, 10_000]);
  expect(portsOf(createDatabaseSteps(clusterView, { ...SPEC, name: "other" }))).toEqual([20_001, 10_001]);
  expect(
    plannedHosts(createDatabaseSteps(clusterView, { ...SPEC, name: "other", port: 10_000 })),
  ).toMatchObject({
    facts: { reason: "port 10000 is in use; choose another port" },
  });
});

test("memory limits of still-empty databases count against the host's memory", () => {
  const log = withHosts(1);
  const clusterView = clusterViewOf(log, [host(["redis"], 1000)]);
  const spec = (name: string, mib: number) => ({ ...SPEC, name, memory: mib * 2 ** 20, copies: [name] });
  log.must({ type: "zone.create", name: "zone" });
  log.must({ type: "member.update", peer: "peer-1", engines: [{ uuid: "a", name: "a", engine: "redis" }] });
  log.must({ type: "node.register", uuid: "a", zone_id: 1, uri: "a:1", cfg: { maxmemory: 400 * 2 ** 20 } });
  const plan = createDatabaseSteps(clusterView, spec("b", 400));
  expect(plannedHosts(plan)).toEqual(["peer-1"]);
  log.must(jobCommand({ ops: [{ name: "X", params: {}, steps: plan.steps }] }, { name: "a" }));
  expect(plannedHosts(createDatabaseSteps(clusterView, spec("c", 200)))).toEqual(["peer-1"]);
  expect(plannedHosts(createDatabaseSteps(clusterView, spec("c", 201)))).toMatchObject({
    facts: { reason: expect.stringContaining("its databases already reserve 800 of 1000 MiB") },
  });
});

test("spreads concurrently created databases across hosts", () => {
  const log = withHosts(2);
  const clusterView = clusterViewOf(log, [host(["redis"]), host(["redis"])]);
  const places = ["a", "b"].map((name) => {
    const plan = createDatabaseSteps(clusterView, { ...SPEC, name, copies: [name] });
    log.must(jobCommand({ ops: [{ name: "X", params: {}, steps: plan.steps }] }, { name: "a" }));
    return plannedHosts(plan);
  });
  expect(places).toEqual([["peer-1"], ["peer-2"]]);
});

test("parses memory limits in Redis notation", () => {
  expect(["24mb", "1G", 512].map((maxmemory) => memoryOf({ maxmemory }, "redis"))).toEqual([
    24 * 2 ** 20,
    1e9,
    512,
  ]);
});

test("a new database avoids incompatible engines, and its primary has the oldest", () => {
  const hosts = (
    [
      ["redis", "8.8.0"],
      ["valkey", "9.1.0"],
      ["redis", "8.8.0"],
      ["redis", "7.0.15"],
    ] as const
  ).map(([product, version]) => {
    const { liveness, report } = host(["redis"]);
    return { liveness, report: report && { ...report, releases: { redis: { product, version } } } };
  });
  const view = clusterViewOf(withHosts(4), hosts);
  const plan = createDatabaseSteps(view, { ...SPEC, copies: ["a", "b", "c"] });
  expect(plannedHosts(plan)).toEqual(["peer-4", "peer-1", "peer-3"]);
  expect(hostsFor(view, { ...SPEC, count: 2, without: new Set(["peer-1"]) })).toEqual({
    reasons: [
      "too few hosts can run a replica (2 more needed, 1 eligible)",
      "tnt2.public.i has Valkey 9.1, which cannot load the data of Redis 8.8",
      "tnt4.public.i has Redis 7.0, which cannot load the data of Redis 8.8",
    ],
  });
});
