import { expect, test } from "vitest";

import { assignmentOf } from "#shared/databases/ha/desired-replication-role.ts";
import { routesOf } from "#shared/databases/proxy/routing-table.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { withProxyPorts } from "#shared/databases/discovery/proxy-addresses.ts";
import { advertisedSets } from "#shared/databases/discovery/advertised-sets.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { withOlderHosts } from "#test/support/level-6-log.ts";
import { inClearText } from "#shared/registry/queries/database-login-encryption.ts";

const NODES = ["a", "b", "c"];

/** Creates a replica set with a proxy port, plus helpers to change its primary and read its routes. */
function makeFixture({
  engine = "redis",
  promise: durability,
  port = 10_000,
}: { engine?: EngineKind; promise?: "safe"; port?: number } = {}) {
  // Only the rules of 0.6.0 accept a safe set whose port a node has.
  const log = withReplicaSet(NODES, { engine, ...(port === 3301 && { log: withOlderHosts(3) }) });
  const nodes = NODES.map((uuid, i) => (i === 0 ? { uuid, master: true } : { uuid }));
  log.must({ type: "replicaset.update", uuid: SET, nodes, port, ...(durability && { promise: durability }) });
  log.must({ type: "config.apply" });
  const term = () => log.state.masters.get(SET)?.term ?? 0;
  const grant = (node: string) => {
    log.must({ type: "master.grant", replicaset: SET, term: term(), node, position: null, version: 2 });
    log.must({ type: "master.writes", replicaset: SET, term: term() });
  };
  const release = () =>
    log.must({ type: "master.release", replicaset: SET, term: term(), next: null, version: 2 });
  const dead = new Set<string>();
  const routes = (self = "peer-9") =>
    routesOf(log.state, {
      self,
      isAlive: (peer) => !dead.has(peer),
      openLogins: (node) => inClearText({ ...node, user: "app:p:w" }),
    });
  return { log, dead, grant, release, routes };
}

test("a replica set's port routes to the primary, and has no target without one", () => {
  const { grant, release, routes } = makeFixture();
  expect(routes()).toMatchObject([{ replicaset: SET, port: 10_000, target: null, safe: null }]);
  grant("a");
  const [before] = routes();
  expect(before?.target).toEqual({ host: "a", port: 3301 });
  release();
  expect(routes()[0]?.target).toBeNull();
});

test("creates no route for a port that a database node uses", () => {
  expect(makeFixture({ port: 3301 }).routes()).toEqual([]);
});

test("in safe mode, Redis replies are held until a quorum has the write", () => {
  const { log, grant, routes } = makeFixture({ promise: "safe" });
  grant("a");
  expect(routes()[0]?.safe).toEqual({ replicas: 1, login: { name: "app", password: "p:w" } });
  // Sentinel clients are also directed to the proxy port.
  const sets = advertisedSets(log.state, () => true);
  expect(sets[0]?.master).toMatchObject({ host: "a", port: "3301" });
  expect(withProxyPorts(sets, log.state)[0]?.master).toMatchObject({ host: "a", port: "10000" });
});

test.each([
  [{ tls: "optional", read_port: 10_100 }, ["10100", "10100"]],
  [{ tls: "optional" }, []],
  [{ tls: "required" }, ["3301", "3301"]],
  [{ promise: "safe", read_port: 10_100 }, ["3301", "3301"]],
] as const)("with %j, the Sentinels advertise replicas on the ports %j", (settings, ports) => {
  const { log } = makeFixture();
  const nodes = NODES.map((uuid, i) => ({ uuid, master: i === 0 }));
  log.must({ type: "replicaset.update", uuid: SET, nodes, ...settings });
  log.must({ type: "config.apply" });
  const [set] = withProxyPorts(
    advertisedSets(log.state, () => true),
    log.state,
  );
  expect(set?.replicas.map(({ port }) => port)).toEqual(ports);
});

test.each([
  [2, 0, 1],
  [3, 0, 1],
  [4, 0, 2],
  [5, 0, 2],
  [7, 0, 3],
  [5, 1, 2],
  [5, 2, 1],
])("a safe set of %i nodes, %i of them disabled, waits for %i replicas", (size, disabled, replicas) => {
  const uuids = Array.from({ length: size }, (_, i) => `n${i}`);
  const log = withReplicaSet(uuids, { hosts: size, engine: "redis" });
  const nodes = uuids.map((uuid, i) => ({ uuid, master: i === 0, off: i >= size - disabled }));
  log.must({ type: "replicaset.update", uuid: SET, nodes, port: 10_000, promise: "safe" });
  log.must({ type: "config.apply" });
  const [route] = routesOf(log.state, { self: "peer-1", isAlive: () => true, openLogins: () => null });
  expect(route?.safe?.replicas).toBe(replicas);
});

test("Tarantool in safe mode needs no confirmation by the proxy", () => {
  const { grant, routes } = makeFixture({ engine: "tarantool", promise: "safe" });
  grant("a");
  expect(routes()[0]?.safe).toBeNull();
});

test("the read port prefers the local replica, then another replica, then the primary", () => {
  const { log, dead, grant, routes } = makeFixture();
  const nodes = NODES.map((uuid, i) => (i === 0 ? { uuid, master: true } : { uuid }));
  log.must({ type: "replicaset.update", uuid: SET, nodes, read_port: 10_001 });
  log.must({ type: "config.apply" });
  grant("a");
  const reads = (self?: string) => routes(self).find(({ port }) => port === 10_001)?.target?.host;
  expect([reads("peer-2"), reads("peer-3")]).toEqual(["b", "c"]);
  const elsewhere = Array.from({ length: 20 }, (_, n) => reads(`peer-${n + 4}`));
  expect(new Set(elsewhere)).toEqual(new Set(["b", "c"]));
  dead.add("peer-2");
  expect(reads("peer-2")).toBe("c");
  dead.add("peer-3");
  expect(reads("peer-2")).toBe("a");
  log.must({ type: "replicaset.update", uuid: SET, nodes, read_port: null });
  log.must({ type: "config.apply" });
  expect(reads()).toBeUndefined();
});

test.each([
  ["redis", { target: { host: "a" }, readOnly: { protocol: "resp", login: { name: "app" } } }],
  ["tarantool", { target: { host: "a" }, readOnly: { protocol: "iproto" } }],
] as const)("the read port blocks writes when it routes to the primary: %s", (engine, route) => {
  const { log, dead, grant, routes } = makeFixture({ engine });
  const nodes = NODES.map((uuid, i) => ({ uuid, master: i === 0 }));
  log.must({ type: "replicaset.update", uuid: SET, nodes, read_port: 10_001 });
  log.must({ type: "config.apply" });
  grant("a");
  dead.add("peer-2").add("peer-3");
  expect(routes()[1]).toMatchObject(route);
});

test.each([
  [{ promise: "safe" }, true],
  [{ promise: "safe", port: 3301 }, false],
  [{}, false],
] as const)("blocks direct writes and checks disks only if all proxies can confirm writes: %j", (set, is) => {
  const { log, routes } = makeFixture(set);
  expect(assignmentOf(log.state, "b")?.desiredState("a")?.replicaSet?.writesViaPort ?? false).toBe(is);
  expect(routes()[0]?.peers?.map(({ host }) => host)).toEqual(is ? ["b", "c"] : undefined);
});

test("a read port gets the read-only user", () => {
  const { log } = makeFixture({ engine: "tarantool" });
  const nodes = NODES.map((uuid, i) => ({ uuid, master: i === 0 }));
  log.must({ type: "replicaset.update", uuid: SET, nodes, read_port: 10_001 });
  log.must({ type: "config.apply" });
  expect(assignmentOf(log.state, "a")?.desiredState("a")?.replicaSet?.hasReadPort).toBe(true);
});
