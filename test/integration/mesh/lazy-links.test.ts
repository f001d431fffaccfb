import { expect, test } from "vitest";

import {
  acceptedConnections,
  addressOf,
  MeshHarness,
  CLUSTER,
  ShortSleepClock,
  joinIntoCluster,
  until,
  untilMeshed,
} from "./harness.ts";

// Members without a persistent link must still be reachable for requests, and hold no connection afterwards.

/** Clock whose sleeps and monotonic time both run 100 times faster. */
class FastClock extends ShortSleepClock {
  override monotonicMs(): number {
    return 100 * super.monotonicMs();
  }
}

const SOON = { timeoutMs: 1_000_000 } as const;
const NO_PEERS: ReadonlySet<string> = new Set();

test("dials a member without a persistent link for a request and disconnects when idle", async () => {
  await using harness = new MeshHarness();
  const [a, b] = [await harness.add({ clock: new FastClock() }), await harness.add()];
  for (const { mesh } of [a, b]) mesh.setLinks(NO_PEERS);
  b.mesh.onRequest("echo", async (_from, body) => body);
  joinIntoCluster(harness.nodes);
  for (const turn of [1, 2]) {
    await expect(a.mesh.request(b.mesh.self, "control", "echo", turn, SOON)).resolves.toBe(turn);
    expect(a.mesh.connected()).toEqual([b.mesh.self]);
    await until(async () => (await acceptedConnections(harness.nodes)) === 0);
    expect(a.mesh.connected()).toEqual([]);
  }
  for (const { events } of [a, b])
    expect(events.map(({ type }) => type)).toEqual(["up", "down", "up", "down"]);
  expect(a.events.at(-1)).toMatchObject({ reason: "unused" });
  await expect(a.mesh.isResponsive(b.mesh.self)).resolves.toBe(true);
});

test("a request to an unreachable member fails with `peer_unreachable`", async () => {
  await using harness = new MeshHarness();
  const { mesh } = await harness.add();
  mesh.setLinks(NO_PEERS);
  mesh.setCluster(CLUSTER);
  const gone = await harness.add();
  mesh.replicas([addressOf(gone.mesh)]);
  await gone.mesh.close();
  const { self } = gone.mesh;
  await expect(mesh.request(self, "control", "echo", 1, { timeoutMs: 10_000 })).rejects.toMatchObject({
    kind: "peer_unreachable",
  });
  await expect(mesh.isResponsive(self)).resolves.toBe(false);
  const reason = new Error("no longer needed");
  const given = { timeoutMs: 10_000, signal: AbortSignal.abort(reason) };
  await expect(mesh.request(self, "control", "echo", 1, given)).rejects.toBe(reason);
});

test("the peer that needs a persistent link redials when the other peer closes it", async () => {
  await using harness = new MeshHarness();
  const [a, b] = [await harness.add(), await harness.add({ clock: new FastClock() })];
  b.mesh.setLinks(NO_PEERS);
  for (const { mesh } of [a, b]) mesh.setCluster(CLUSTER);
  a.mesh.replicas([{ peer: b.mesh.self, meshAddrs: [] }]); // Without an address, `a` cannot dial first.
  b.mesh.replicas([addressOf(a.mesh)]);
  await expect(b.mesh.isResponsive(a.mesh.self)).resolves.toBe(true);
  await until(() => a.events.length === 3);
  expect(a.events.map(({ type }) => type)).toEqual(["up", "down", "up"]);
  expect(a.log.matching("peer up").map(({ fields }) => fields)).toMatchObject([
    { dialed: false },
    { dialed: true },
  ]);
});

test("dials immediately when a link becomes persistent", async () => {
  await using harness = new MeshHarness();
  const [a, b] = [await harness.add(), await harness.add()];
  for (const { mesh } of [a, b]) mesh.setLinks(NO_PEERS);
  joinIntoCluster(harness.nodes);
  a.mesh.setLinks(new Set([b.mesh.self]));
  await untilMeshed(harness.nodes);
});

test("distinguishes a member that rejects links from one that is down", async () => {
  await using harness = new MeshHarness();
  const [a, b, gone] = [await harness.add(), await harness.add(), await harness.add()];
  for (const { mesh } of [a, b]) mesh.setCluster(CLUSTER);
  a.mesh.replicas([addressOf(b.mesh), addressOf(gone.mesh)]); // `b` does not list `a` as a member.
  await gone.mesh.close();
  await until(() => a.mesh.refusing().length > 0);
  expect(a.mesh.refusing()).toEqual([b.mesh.self]);
  b.mesh.replicas([addressOf(a.mesh)]);
  await until(() => a.mesh.connected().length > 0);
  expect(a.mesh.refusing()).toEqual([]);
});

test("drops queued dials that are no longer needed", async () => {
  await using harness = new MeshHarness();
  const caller = await harness.add();
  const others = [];
  for (let n = 0; n < 16; n += 1) others.push(await harness.add());
  for (const { mesh } of others) mesh.setLinks(NO_PEERS);
  joinIntoCluster(harness.nodes);
  caller.mesh.setLinks(NO_PEERS);
  const last = others.at(-1)!.mesh.self;
  caller.mesh.setLinks(new Set([last]));
  await until(() => caller.mesh.connected().includes(last));
  // The mesh dials four peers at a time.
  expect(caller.mesh.connected().length).toBeLessThanOrEqual(5);
});
