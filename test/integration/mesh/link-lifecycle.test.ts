import { expect, test, vi } from "vitest";

import type { MeshIdentity } from "#agent/cluster/mesh/peer-key.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { OLDEST_PEER_VERSION, UPGRADE_STEP } from "#shared/lib/oldest-peer.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import {
  acceptedConnections,
  addressOf,
  MeshHarness,
  ShortSleepClock,
  CLUSTER,
  newIdentity,
  orderedIdentities,
  joinIntoCluster,
  until,
  untilMeshed,
} from "./harness.ts";

const swapped = async (): Promise<readonly [MeshIdentity, MeshIdentity]> => {
  const [small, large] = await orderedIdentities();
  return [large, small];
};

const SOON = { timeoutMs: 10_000 } as const;

// However the dials interleave, each pair of peers ends with one connection. The link is up from the first connection
// on and never flaps.
test("five agents that dial each other at once end with one connection per pair", async () => {
  await using harness = new MeshHarness();
  for (let i = 0; i < 5; i += 1) await harness.add();
  joinIntoCluster(harness.nodes);
  await untilMeshed(harness.nodes);
  await until(async () => (await acceptedConnections(harness.nodes)) === 10);
  for (const { events } of harness.nodes)
    expect(events.map(({ type }) => type)).toEqual(["up", "up", "up", "up"]);
});

test.each([0, 1])(
  "a new address for a connected peer leaves the link unchanged (caller %i)",
  async (caller) => {
    await using harness = new MeshHarness();
    const [small, large] = await orderedIdentities();
    const nodes = [await harness.add({ identity: small }), await harness.add({ identity: large })];
    joinIntoCluster(nodes);
    await untilMeshed(nodes);
    const [from, to] = caller === 0 ? [nodes[0]!, nodes[1]!] : [nodes[1]!, nodes[0]!];
    to.mesh.onRequest("echo", async (_from, body) => body);
    // A new address for a peer triggers a redial only if there is no link.
    from.mesh.replicas([
      { peer: to.mesh.self, meshAddrs: [...to.mesh.listenAddrs(), "/ip4/127.0.0.99/tcp/1"] },
    ]);
    await expect(from.mesh.request(to.mesh.self, "control", "echo", 1, SOON)).resolves.toBe(1);
    await until(async () => (await acceptedConnections(nodes)) === 1);
    expect(nodes.map(({ events }) => events.length)).toEqual([1, 1]);
  },
);

test("the hello carries cluster, software, clock and addresses", async () => {
  await using harness = new MeshHarness();
  const [a, b] = [await harness.add(), await harness.add()];
  const before = Date.now();
  joinIntoCluster(harness.nodes);
  await untilMeshed(harness.nodes);
  expect(a.events[0]).toMatchObject({
    type: "up",
    peer: b.mesh.self,
    hello: { ...CLUSTER, protocol: 1, software: SOFTWARE_VERSION, meshAddrs: b.mesh.listenAddrs() },
  });
  const [event] = a.events;
  if (event?.type !== "up") throw new Error("no hello");
  expect(event.hello.clockMs).toBeGreaterThanOrEqual(before);
  expect(event.hello.heardAtMs).toBeGreaterThanOrEqual(event.hello.clockMs - 1);
});

test("an agent with an unknown address dials in and is later redialed at its advertised address", async () => {
  await using harness = new MeshHarness();
  const [a, b] = [await harness.add(), await harness.add()];
  for (const { mesh } of [a, b]) mesh.setCluster(CLUSTER);
  a.mesh.replicas([{ peer: b.mesh.self, meshAddrs: [] }]);
  b.mesh.replicas([addressOf(a.mesh)]);
  await untilMeshed(harness.nodes);
  b.mesh.replicas([{ peer: a.mesh.self, meshAddrs: [] }]); // Now both peers have only the addresses learned in the handshake.
  b.mesh.setCluster({ ...CLUSTER, incarnation: 2 });
  await until(() => a.mesh.connected().length === 0);
  b.mesh.setCluster(CLUSTER);
  await untilMeshed(harness.nodes);
});

test("a removed member is disconnected immediately and cannot reconnect", async () => {
  await using harness = new MeshHarness();
  const [a, b] = [await harness.add(), await harness.add()];
  joinIntoCluster(harness.nodes);
  await untilMeshed(harness.nodes);
  await until(async () => (await acceptedConnections(harness.nodes)) === 1);
  a.mesh.replicas([]);
  expect(a.mesh.connected()).toEqual([]);
  await until(() => b.mesh.connected().length === 0);
  expect(b.events.at(-1)).toEqual({ type: "down", peer: a.mesh.self, reason: "not_a_member" });
  // The removed member keeps dialing, and every attempt fails.
  await until(() => b.log.matching("dial failed").length >= 3);
  expect(a.events.map(({ type }) => type)).toEqual(["up", "down"]);
});

test.each([
  ["another cluster", { clusterId: "other", incarnation: 1 }, "other_cluster", []],
  ["an independent recovery", { ...CLUSTER, lineage: "x" }, "other_lineage", ["apart", "apart"]],
])("members of %s are rejected on hello, and the reason is logged", async (_name, other, reason, events) => {
  await using harness = new MeshHarness();
  const [a, b] = [await harness.add(), await harness.add()];
  a.mesh.setCluster(CLUSTER);
  b.mesh.setCluster(other);
  a.mesh.replicas([addressOf(b.mesh)]);
  b.mesh.replicas([addressOf(a.mesh)]);
  const warnings = (): unknown[] =>
    harness.nodes.flatMap(({ log }) => log.lines.filter(({ level }) => level === "warn"));
  await until(() => warnings().length >= 2);
  expect(warnings()).toContainEqual(expect.objectContaining({ fields: expect.objectContaining({ reason }) }));
  // Both peers may have dialed, and each attempt emits an event.
  const eventTypes = [a, b].flatMap((node) => [...new Set(node.events.map(({ type }) => type))]);
  expect(eventTypes).toEqual(events);
  b.mesh.setCluster(CLUSTER); // Fixing the cluster identity reconnects without waiting for the backoff.
  await untilMeshed(harness.nodes);
});

test.each([
  ["dials", 0, 0],
  ["dials and has the lower peer id", 0, 1],
  ["is dialed", 1, 0],
  ["is dialed and has the lower peer id", 1, 1],
])(
  "a member that missed a recovery is notified by a recovered peer when it %s",
  async (_name, caller, identityOrder) => {
    await using harness = new MeshHarness();
    const [small, large] = await orderedIdentities();
    const stale = await harness.add({ identity: identityOrder === 0 ? large : small });
    const recovered = await harness.add({ identity: identityOrder === 0 ? small : large });
    stale.mesh.setCluster(CLUSTER);
    recovered.mesh.setCluster({ ...CLUSTER, incarnation: 2, lineage: "x" });
    const [from, to] = caller === 0 ? [stale, recovered] : [recovered, stale];
    to.mesh.replicas([{ peer: from.mesh.self, meshAddrs: [] }]);
    from.mesh.replicas([addressOf(to.mesh)]);
    const outlived = { type: "outlived", peer: recovered.mesh.self, incarnation: 2 };
    await until(
      () => stale.events.length === 1 && recovered.log.matching("an earlier incarnation").length === 1,
    );
    // Each dial emits the `outlived` event again, but neither peer logs it again.
    from.mesh.replicas([
      { peer: to.mesh.self, meshAddrs: [...to.mesh.listenAddrs(), "/ip4/127.0.0.99/tcp/1"] },
    ]);
    await until(() => stale.events.length === 2 && from.log.matching("dial failed").length === 2);
    expect(stale.events).toEqual([outlived, outlived]);
    expect(recovered.events).toEqual([]);
    expect(stale.log.lines.filter(({ level }) => level === "warn")).toHaveLength(1);
    expect(recovered.log.lines.filter(({ level }) => level === "warn")).toEqual([]);
    expect(recovered.log.matching("an earlier incarnation")).toHaveLength(1);
  },
);

test.each(["dials", "is dialed"])(
  "an agent that is too old and %s is refused until it has been upgraded",
  async (direction) => {
    await using harness = new MeshHarness();
    const identity = await newIdentity();
    const [own, old] = [await harness.add(), await harness.add({ identity, software: "0.5.0" })];
    const [from, to] = direction === "dials" ? [old, own] : [own, old];
    for (const { mesh } of [from, to]) mesh.setCluster(CLUSTER);
    to.mesh.replicas([{ peer: from.mesh.self, meshAddrs: [] }]);
    from.mesh.replicas([addressOf(to.mesh)]);
    await until(() => own.mesh.tooOld().size > 0);
    expect(own.mesh.tooOld()).toEqual(new Map([[identity.peerId, "0.5.0"]]));
    expect(own.log.matching(UPGRADE_STEP)).toMatchObject([{ level: "error", fields: { software: "0.5.0" } }]);
    // The old agent may accept the link, before its own hello has it refused.
    expect(own.events).toEqual([]);

    await old.mesh.close();
    const upgraded = await harness.add({ identity, software: OLDEST_PEER_VERSION });
    upgraded.mesh.setCluster(CLUSTER);
    upgraded.mesh.replicas([addressOf(own.mesh)]);
    await untilMeshed([own, upgraded]);
    expect(own.mesh.tooOld().size).toBe(0);
  },
);

test("two live hosts with the same key are both rejected and notified", async () => {
  await using harness = new MeshHarness();
  for (const [one, two] of [await orderedIdentities(), await swapped()]) {
    const witness = await harness.add({ identity: one });
    const first = await harness.add({ identity: two });
    const second = await harness.add({ identity: two });
    for (const { mesh } of [witness, first, second]) mesh.setCluster(CLUSTER);
    witness.mesh.replicas([addressOf(first.mesh)]);
    first.mesh.replicas([addressOf(witness.mesh)]);
    await until(() => witness.mesh.connected().length === 1);
    second.mesh.replicas([addressOf(witness.mesh)]);
    await until(() => witness.log.matching("the same key").length > 0);
    const [line] = witness.log.matching("the same key");
    expect(JSON.stringify(line?.fields)).toContain(first.mesh.self);
    await until(() => [first, second].every(({ log }) => log.matching("has this agent's key").length > 0));
    expect(witness.mesh.connected()).toEqual([]);
  }
});

test.each([0, 1])(
  "readmits a host once the duplicate with its key is gone (identity order %i)",
  async (identityOrder) => {
    await using harness = new MeshHarness();
    const identities = await orderedIdentities();
    const [witness, first] = [
      await harness.add({ identity: identities[identityOrder]!, clock: new ShortSleepClock() }),
      await harness.add({ identity: identities[1 - identityOrder]!, clock: new ShortSleepClock() }),
    ];
    joinIntoCluster([witness, first]);
    await untilMeshed([witness, first]);
    const copy = await harness.add({
      identity: identities[1 - identityOrder]!,
      clock: new ShortSleepClock(),
    });
    copy.mesh.setCluster(CLUSTER);
    copy.mesh.replicas([addressOf(witness.mesh)]);
    // Wait for several rejected dials before stopping the duplicate.
    await until(() => witness.log.matching("dial failed").length > 2);
    expect(witness.mesh.connected()).toEqual([]);
    await copy.mesh.close();
    await untilMeshed([witness, first]);
    // The duplicate key is not logged on every dial, but may be logged again if the fast clock times out the check for
    // the duplicate.
    const calls = witness.log.matching("dial failed").length;
    expect(witness.log.matching("the same key").length).toBeLessThan(calls);
  },
);

test("a stopping agent notifies its peers, which redial it after its restart", async () => {
  await using harness = new MeshHarness();
  const identity = (await orderedIdentities())[1];
  const [a, b] = [await harness.add(), await harness.add({ identity })];
  joinIntoCluster(harness.nodes);
  await untilMeshed(harness.nodes);
  const [, , address = "", , port] = b.mesh.listenAddrs()[0]!.split("/");
  await b.mesh.close();
  await until(() => a.mesh.connected().length === 0);
  expect(a.events.at(-1)).toMatchObject({ type: "down", reason: "stopping" });
  const failedDials = () => a.log.matching("dial failed").length;
  const before = failedDials();
  await until(() => failedDials() > before);
  const again = await harness.add({ identity, listen: { address, port: Number(port) } });
  again.mesh.setCluster(CLUSTER);
  again.mesh.replicas([{ peer: a.mesh.self, meshAddrs: [] }]);
  await until(() => a.mesh.connected().length === 1 && again.mesh.connected().length === 1);
});

test("an agent waits seconds to redial a member that has not started, which then connects by itself", async () => {
  await using harness = new MeshHarness();
  const clock = new SystemClock();
  const sleeps = vi.spyOn(clock, "sleep");
  const [a, absent] = [await harness.add({ clock }), await newIdentity()];
  const port = await freePort();
  a.mesh.setCluster(CLUSTER);
  a.mesh.replicas([{ peer: absent.peerId, meshAddrs: [`/ip4/127.0.0.1/tcp/${port}`] }]);
  await until(() => a.log.matching("dial failed").length > 0);
  // Peer discovery sleeps on the same clock, at first for less than this.
  expect(Math.max(...sleeps.mock.calls.map(([ms]) => ms))).toBeGreaterThan(3000);
  sleeps.mockImplementation(() => new Promise(() => {}));
  const started = await harness.add({ identity: absent, listen: { address: "127.0.0.1", port } });
  started.mesh.setCluster(CLUSTER);
  started.mesh.replicas([addressOf(a.mesh)]);
  await untilMeshed(harness.nodes);
});
