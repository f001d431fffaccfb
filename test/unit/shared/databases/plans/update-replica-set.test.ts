import { expect, test } from "vitest";

import {
  cfgAfter,
  changeSteps,
  loginsWithPassword,
  type SetChange,
} from "#shared/databases/plans/update-replica-set.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { makeHostView, clusterViewOf } from "#test/support/instances/instance-builders.ts";
import { databaseIn, SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const MIB = 2 ** 20;

function makeReplicaSet(engine: "redis" | "tarantool" = "redis"): RegistryLog {
  return withReplicaSet(["a", "b", "c"], { engine });
}

type HostStatus = NonNullable<Parameters<typeof clusterViewOf>[1][number]>;

/** Plans a database change and returns each step's host tasks, or the reason for its rejection. */
function planned(
  log: RegistryLog,
  change: Omit<SetChange, "replicaset">,
  hosts?: readonly (HostStatus | undefined)[],
) {
  const clusterView = clusterViewOf(log, hosts ?? [makeHostView(), makeHostView(), makeHostView()]);
  const { steps, log: lines } = changeSteps(clusterView, databaseIn(log), { replicaset: SET, ...change });
  const [first] = steps;
  if (first?.do === "fail") return (first.error.facts as { reason: string }).reason;
  return {
    lines,
    asked: steps.flatMap((step) =>
      step.do === "hosts" ? [`${step.work} ${step.tasks.map(({ peer }) => peer).join(" ")}`] : [],
    ),
    change: steps.flatMap((step) =>
      step.do === "hosts" && step.work === "databases.change" ? step.tasks.map(({ params }) => params) : [],
    )[0],
  };
}

test("replicas validate the options, one host updates the registry, then all apply the change", () => {
  expect(planned(makeReplicaSet(), { memory: 64 * MIB })).toMatchObject({
    asked: [
      "databases.judge peer-1 peer-2 peer-3",
      "databases.change peer-1",
      "databases.follow peer-1 peer-2 peer-3",
    ],
  });
  expect(planned(makeReplicaSet(), { port: 12_000 })).toMatchObject({
    asked: ["databases.change peer-1", "databases.follow peer-1 peer-2 peer-3"],
  });
  expect(
    planned(makeReplicaSet(), { port: 12_000 }, [undefined, makeHostView(), makeHostView()]),
  ).toMatchObject({
    lines: ["tnt1.public.i is not responding; its replica will apply the change when the host is back"],
    asked: ["databases.change peer-2", "databases.follow peer-2 peer-3"],
  });
});

test("naming an unnamed database also assigns a port", () => {
  const log = makeReplicaSet();
  expect(planned(log, { name: "shop" })).toMatchObject({ change: { name: "shop", port: 10_000 } });
  const nodes = [{ uuid: "a", master: true }, { uuid: "b" }, { uuid: "c" }];
  log.must({ type: "replicaset.update", uuid: SET, nodes, name: "shop", port: 10_000 });
  log.must({ type: "config.apply" });
  const renamed = planned(log, { name: "store" });
  expect(renamed).toMatchObject({ change: { name: "store" } });
  expect(renamed).not.toHaveProperty("change.port");
});

test("rejects an invalid change with a reason before modifying anything", () => {
  const log = makeReplicaSet();
  expect(planned(log, { promise: "safe" })).toBe(
    "durability mode safe needs a database port with redis; also specify `--port`",
  );
  expect(planned(log, { promise: "safe", port: 12_000 })).toHaveProperty("change.promise", "safe");
  expect(planned(log, { port: 3301 })).toBe("port 3301 is in use; choose another port");
  expect(planned(log, { port: 12_000 }, [])).toBe("none of the database's hosts is responding");
  const tarantool = makeReplicaSet("tarantool");
  const full = makeHostView({}, { memory: 200 });
  expect(planned(tarantool, { memory: 512 * MIB }, [makeHostView(), makeHostView(), full])).toBe(
    "tnt3.public.i has too little free memory: 200 MiB free, 384 MiB needed",
  );
  expect(planned(tarantool, { memory: 128 * MIB }, [full, full, full])).toMatchObject({ lines: [] });
});

test("a higher memory limit for Redis warns if the larger replica buffer does not fit", () => {
  const log = makeReplicaSet();
  log.must({ type: "node.update", uuid: "a", cfg: { maxmemory: 1024 * MIB } });
  log.must({ type: "config.apply" });
  const facts = makeFacts({ static: { memory_total: 4096 * MIB }, live: { memory_free: 2000 * MIB } });
  const hosts = [{ liveness: "alive", report: { facts } } as const];
  expect(planned(log, { memory: 2048 * MIB }, hosts)).toHaveProperty(
    "lines.0",
    expect.stringMatching(/^warning: .*2000 MiB free, 2048 MiB needed/),
  );
  expect(planned(log, { memory: 2560 * MIB }, hosts)).toContain("2000 MiB free, 2304 MiB needed");
});

test("a null option restores the engine's default", () => {
  const cfg = { maxmemory: 1, "maxmemory-policy": "allkeys-lru", hz: 20 };
  const change = { replicaset: SET, memory: null, options: { HZ: 10, "maxmemory-policy": null } };
  expect(cfgAfter(cfg, change, "redis")).toEqual({ HZ: 10 });
});

test("a password change updates the existing login, and the replication login if identical", () => {
  const spec = { name: "shop", password: "p:w" };
  expect(loginsWithPassword({ user: "app:old", replUser: "repl:x" }, spec)).toEqual({
    user: "app:p:w",
  });
  expect(loginsWithPassword({ user: "app:old", replUser: "app:old" }, spec)).toMatchObject({
    replUser: "app:p:w",
  });
  expect(loginsWithPassword({}, spec)).toMatchObject({ user: "shop:p:w" });
});

test("rejects combining safe mode with options that weaken durability, in either order", () => {
  const log = makeReplicaSet();
  const safe = { promise: "safe", port: 10_000 } as const;
  log.must({ type: "node.update", uuid: "a", cfg: { appendonly: "no" } });
  log.must({ type: "config.apply" });
  expect(planned(log, safe)).toMatch(/value of appendonly/);
  expect(planned(log, { ...safe, options: { appendonly: null } })).toHaveProperty("asked");
  expect(planned(log, { options: { appendfsync: "everysec" } })).toHaveProperty("asked");
  log.must({ type: "replicaset.update", uuid: SET, nodes: [{ uuid: "a", master: true }], ...safe });
  log.must({ type: "config.apply" });
  expect(planned(log, { options: { appendfsync: "everysec" } })).toMatch(/value of appendfsync/);
  expect(planned(log, { options: { appendfsync: "always" } })).toHaveProperty("asked");
});

test("a change that must reach all replicas together is refused while a host does not respond", () => {
  const hosts = [makeHostView(), makeHostView(), undefined];
  expect(planned(makeReplicaSet(), { options: { Databases: 32 } }, hosts)).toMatch(
    /no response from .* restart together/,
  );
  expect(planned(makeReplicaSet(), { options: { "io-threads": 4 } }, hosts)).toHaveProperty("asked");
});

test("TLS and a cut-over are refused where they do not apply", () => {
  expect(planned(makeReplicaSet(), { tls: "required" })).toContain("only for databases that it created");
  expect(planned(makeReplicaSet(), { cutover: { force: true } })).toContain("follows no other Redis");
});
