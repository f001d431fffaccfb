import { expect, test } from "vitest";

import { foundSteps, HOST, memoryOf, type SetWish } from "#shared/databases/founding.ts";
import { jobCommand } from "#shared/jobs/wish.ts";
import { databaseWish } from "#shared/databases/founding-orders.ts";
import { offers, sceneOf, withHosts } from "#test/support/instances.ts";

const WISH: SetWish = {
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
  const { liveness, report } = offers({}, { memory });
  if (report === null) return { liveness, report };
  const facts = { ...report.facts, static: { ...report.facts.static, memory_total: memory * 2 ** 20 } };
  return { liveness, report: { ...report, facts, engines } };
}

/** Returns the hosts chosen in a plan's first step, or the planning error. */
function placesIn({ steps: [first] }: ReturnType<typeof foundSteps>): unknown {
  if (first?.do === "fail") return first.error;
  return first?.do === "hosts" && first.work === HOST ? first.tasks.map(({ peer }) => peer) : null;
}

test("places replicas on hosts with the engine and enough memory, preferring different racks", () => {
  const log = withHosts(5, { level: 3 });
  const rack = (peer: string, rack_id: string) => log.must({ type: "member.configure", peer, rack_id });
  for (const [peer, name] of [
    ["peer-1", "a"],
    ["peer-2", "a"],
    ["peer-3", "b"],
  ] as const)
    rack(peer, name);
  const scene = sceneOf(log, [
    host(["redis"]),
    host(["redis"], 9000),
    host(["redis"], 4000),
    host(["tarantool"]),
    host(["redis"], 1000),
  ]);
  expect(placesIn(foundSteps(scene, WISH))).toEqual(["peer-2", "peer-3"]);
  expect(placesIn(foundSteps(scene, { ...WISH, copies: ["a", "b", "c", "d"] }))).toEqual({
    kind: "change_refused",
    facts: {
      what: "make the database shop",
      reason:
        "4 hosts are needed, and 3 can take a copy; tnt4.public.i has no redis: install redis-server; tnt5.public.i has too little memory: 1000 MiB are free",
    },
  });
});

test("skips ports in use on any host", () => {
  const log = withHosts(3, { level: 3 });
  const { liveness, report } = host([]);
  const other = { liveness, report: report && { ...report, takenPorts: [10_000, 20_000, 20_001] } };
  const { steps } = foundSteps(sceneOf(log, [host(["redis"]), host(["redis"]), other]), WISH);
  const ports = steps.flatMap((step) => (step.do === "hosts" ? [step.tasks[0]?.params["port"]] : []));
  expect(ports).toEqual([20_002, 10_001]);
});

test("concurrently created databases get different ports", () => {
  const log = withHosts(2, { level: 3 });
  const scene = sceneOf(log, [host(["redis"]), host(["redis"])]);
  const plan = foundSteps(scene, WISH);
  const wish = databaseWish({ what: "create_database", set: WISH }, "shop");
  log.must(jobCommand({ ...wish, ops: [{ name: "X", params: {}, steps: plan.steps }] }, { name: "a" }));
  const portsOf = ({ steps }: typeof plan) =>
    steps.flatMap((step) => (step.do === "hosts" ? step.tasks[0]?.params["port"] : []));
  expect(portsOf(plan)).toEqual([20_000, 10_000]);
  expect(portsOf(foundSteps(scene, { ...WISH, name: "other" }))).toEqual([20_001, 10_001]);
  expect(placesIn(foundSteps(scene, { ...WISH, name: "other", port: 10_000 }))).toMatchObject({
    facts: { reason: "the port 10000 is in use" },
  });
});

test("memory limits of still-empty databases count against the host's memory", () => {
  const log = withHosts(1, { level: 3 });
  const scene = sceneOf(log, [host(["redis"], 1000)]);
  const wish = (name: string, mib: number) => ({ ...WISH, name, memory: mib * 2 ** 20, copies: [name] });
  log.must({ type: "zone.create", name: "zone" });
  log.must({ type: "member.update", peer: "peer-1", engines: [{ uuid: "a", name: "a", engine: "redis" }] });
  log.must({ type: "node.register", uuid: "a", zone_id: 1, uri: "a:1", cfg: { maxmemory: 400 * 2 ** 20 } });
  const plan = foundSteps(scene, wish("b", 400));
  expect(placesIn(plan)).toEqual(["peer-1"]);
  log.must(jobCommand({ ops: [{ name: "X", params: {}, steps: plan.steps }] }, { name: "a" }));
  expect(placesIn(foundSteps(scene, wish("c", 200)))).toEqual(["peer-1"]);
  expect(placesIn(foundSteps(scene, wish("c", 201)))).toMatchObject({
    facts: { reason: expect.stringContaining("its databases may take 800 of 1000 MiB") },
  });
});

test("spreads concurrently created databases across hosts", () => {
  const log = withHosts(2, { level: 3 });
  const scene = sceneOf(log, [host(["redis"]), host(["redis"])]);
  const places = ["a", "b"].map((name) => {
    const plan = foundSteps(scene, { ...WISH, name, copies: [name] });
    log.must(jobCommand({ ops: [{ name: "X", params: {}, steps: plan.steps }] }, { name: "a" }));
    return placesIn(plan);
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
