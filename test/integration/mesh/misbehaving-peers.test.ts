import { once } from "node:events";
import { setImmediate as turn } from "node:timers/promises";
import { expect, test } from "vitest";

import { JoinChannel } from "#agent/cluster/mesh/join-channel.ts";
import { MESH_FRAME_BYTES_MAX, MESH_SEND_BUFFER_BYTES_MAX } from "#shared/lib/limits.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import {
  MeshHarness,
  CLUSTER,
  newIdentity,
  orderedIdentities,
  joinIntoCluster,
  until,
  untilMeshed,
} from "./harness.ts";
import { frameOf, RawPeer, RawStream } from "./raw-peer.ts";

const SOON = { timeoutMs: 10_000 } as const;

async function meshWithRawMember(harness: MeshHarness) {
  const identity = await newIdentity();
  const node = await harness.add();
  node.mesh.setCluster(CLUSTER);
  node.mesh.replicas([{ peer: identity.peerId, meshAddrs: [] }]);
  return { ...node, raw: await RawPeer.start(identity) };
}

test("decodes a frame that arrives byte by byte", async () => {
  await using harness = new MeshHarness();
  const { mesh, raw } = await meshWithRawMember(harness);
  await using _raw = raw;
  const got = Promise.withResolvers<unknown>();
  mesh.onMessage("slow", (_from, body) => got.resolve(body));
  const { control } = await raw.link(mesh);
  for (const byte of frameOf(JSON.stringify({ t: "slow", b: { word: "Grüße" } }))) {
    control.stream.send(Uint8Array.of(byte));
    await turn();
  }
  expect(await got.promise).toEqual({ word: "Grüße" });
});

test.each([
  ["a frame larger than allowed", frameOf("", MESH_FRAME_BYTES_MAX)],
  ["a non-JSON frame", frameOf("{nonsense")],
  ["a frame of no known kind", frameOf(JSON.stringify({ surprise: 1 }))],
  ["a second hello", frameOf(JSON.stringify({ hello: { cluster_id: "x" } }))],
])("%s closes the link and is logged", async (_name, frame) => {
  await using harness = new MeshHarness();
  const { mesh, raw, events, log } = await meshWithRawMember(harness);
  await using _raw = raw;
  const { control } = await raw.link(mesh);
  control.stream.send(frame);
  await until(() => events.length === 2 && control.ended);
  expect(events[1]).toMatchObject({ type: "down", peer: raw.id, reason: "violation" });
  expect(log.matching("broke the protocol")).toHaveLength(1);
});

test("accepts only handshake frames before the link is up", async () => {
  await using harness = new MeshHarness();
  const { mesh, raw, log } = await meshWithRawMember(harness);
  await using _raw = raw;
  let handled = 0;
  mesh.onMessage("early", () => (handled += 1));
  mesh.onRequest("early", async () => (handled += 1));
  const connection = await raw.dial(mesh);
  const control = await connection.newStream("/muster/control/1");
  control.send(frameOf(JSON.stringify({ t: "early", b: 1 })));
  await until(() => control.status !== "open");
  expect(handled).toBe(0);
  expect(log.matching("broke the protocol")).toHaveLength(1);
});

test("buffers messages sent right after the handshake until the bulk stream opens", async () => {
  await using harness = new MeshHarness();
  const { mesh, raw, events } = await meshWithRawMember(harness);
  await using _raw = raw;
  const got: unknown[] = [];
  mesh.onMessage("prompt", (_from, body) => got.push(body));
  const connection = await raw.dial(mesh);
  const control = new RawStream(await connection.newStream("/muster/control/1"));
  control.sendJson({ hello: raw.hello() });
  await until(() => control.received.some((frame) => "hello" in (frame as object)));
  const frames = [{ go: 1 }, { t: "prompt", b: 1 }, { t: "prompt", b: 2 }];
  control.stream.send(Buffer.concat(frames.map((frame) => frameOf(JSON.stringify(frame)))));
  await connection.newStream("/muster/bulk/1");
  await until(() => got.length === 2);
  control.sendJson({ t: "prompt", b: 3 });
  await until(() => got.length === 3);
  expect(got).toEqual([1, 2, 3]);
  expect(events).toMatchObject([{ type: "up" }]);
});

test.each([
  ["of another protocol", { protocol: 2 }, "other_protocol"],
  ["without a cluster", { cluster_id: "" }, "violation"],
  [
    "with a thousand addresses",
    { mesh_addrs: Array.from({ length: 1000 }, () => "/ip4/10.0.0.1/tcp/1") },
    "violation",
  ],
])("a hello %s is refused", async (_name, change, reason) => {
  await using harness = new MeshHarness();
  const { mesh, raw, events } = await meshWithRawMember(harness);
  await using _raw = raw;
  const connection = await raw.dial(mesh);
  const control = new RawStream(await connection.newStream("/muster/control/1"));
  control.sendJson({ hello: { ...raw.hello(), ...change } });
  await until(() => control.ended);
  expect(control.received).toEqual([{ bye: reason }]);
  expect(events).toEqual([]);
});

test("sends heartbeats only on an idle control stream and drops a peer that misses several", async () => {
  await using harness = new MeshHarness();
  const clock = new FakeClock();
  const [small, large] = await orderedIdentities();
  const { mesh, events } = await harness.add({ clock, identity: large }); // With the larger peer id, the mesh marks the link up on the peer's last handshake frame.
  mesh.setCluster(CLUSTER);
  mesh.replicas([{ peer: small.peerId, meshAddrs: [] }]);
  await using raw = await RawPeer.start(small);
  const { control, bulk } = await raw.link(mesh);
  const before = [control.bytes, bulk.bytes] as const;
  await clock.advance(30_000); // No heartbeat yet: the hello frame counts as traffic.
  await clock.advance(30_000);
  await until(() => control.bytes === before[0] + 4);
  mesh.send(raw.id, "control", "any", null);
  await until(() => control.bytes > before[0] + 4);
  const bytesSent = control.bytes;
  await clock.advance(30_000);
  mesh.send(raw.id, "control", "any", null);
  // No heartbeat is sent between the two messages.
  await until(() => control.bytes >= bytesSent + (bytesSent - before[0] - 4));
  expect(control.bytes).toBe(bytesSent + (bytesSent - before[0] - 4));
  expect(bulk.bytes).toBe(before[1]);
  expect(events).toHaveLength(1);
  await clock.advance(30_000);
  expect(events[1]).toEqual({ type: "down", peer: raw.id, reason: "silent" });
});

test("closes the link to a member reported dead unless it responds to a ping", async () => {
  await using harness = new MeshHarness();
  const { mesh, raw, events } = await meshWithRawMember(harness);
  await using _raw = raw;
  const { control } = await raw.link(mesh);
  const pings = (): number[] => control.received.flatMap((frame) => (frame as { ping?: number }).ping ?? []);
  mesh.dropIfUnresponsive(raw.id);
  mesh.dropIfUnresponsive(raw.id); // Only one ping is outstanding at a time.
  await until(() => pings().length > 0);
  control.sendJson({ pong: pings()[0] });
  mesh.send(raw.id, "control", "after", null);
  await until(() => control.received.some((frame) => (frame as { t?: string }).t === "after"));
  expect([pings().length, events.length]).toEqual([1, 1]);
  await until(() => {
    mesh.dropIfUnresponsive(raw.id); // No new ping is sent until the pong has arrived.
    return pings().length > 1;
  });
  await until(() => events.length > 1);
  expect(events[1]).toEqual({ type: "down", peer: raw.id, reason: "silent" });
});

// A member that does not read must cost only a bounded buffer, and unsent requests must be reported as unsent.
test("bounds the send buffer for a peer that does not read", async () => {
  await using harness = new MeshHarness();
  const { mesh, raw } = await meshWithRawMember(harness);
  await using _raw = raw;
  const { connection, bulk } = await raw.link(mesh);
  bulk.stream.pause();
  const body = "x".repeat(1024 * 1024);
  let accepted = 0;
  while (mesh.send(raw.id, "bulk", "flood", body) && accepted < 1000) {
    accepted += 1;
    await turn();
  }
  const ownBuffer = MESH_SEND_BUFFER_BYTES_MAX / body.length;
  expect(accepted).toBeGreaterThanOrEqual(ownBuffer - 1);
  expect(accepted).toBeLessThan(ownBuffer + 16); // Allows for data in the muxer's and the kernel's windows.
  await expect(mesh.request(raw.id, "bulk", "any", body, SOON)).rejects.toMatchObject({
    kind: "peer_unreachable",
  });
  connection.abort(new Error("enough"));
});

test("a request still queued at its timeout or at link failure fails with `peer_unreachable`", async () => {
  await using harness = new MeshHarness();
  const { mesh, raw } = await meshWithRawMember(harness);
  await using _raw = raw;
  const { connection, bulk } = await raw.link(mesh);
  bulk.stream.pause();
  while (mesh.send(raw.id, "bulk", "flood", "x".repeat(1024 * 1024))) await turn();
  const ask = (timeoutMs: number) => mesh.request(raw.id, "bulk", "any", null, { timeoutMs });
  await expect(ask(50)).rejects.toMatchObject({ kind: "peer_unreachable" });
  const pending = expect(ask(60_000)).rejects.toMatchObject({ kind: "peer_unreachable" });
  connection.abort(new Error("enough"));
  await pending;
});

// A half-open connection must not block reconnection, regardless of which peer has the smaller id.
test.each([0, 1])("a new connection replaces an unresponsive link (identity %i)", async (identityIndex) => {
  await using harness = new MeshHarness();
  const pair = await orderedIdentities();
  const { mesh, events } = await harness.add({ identity: pair[identityIndex] });
  await using raw = await RawPeer.start(pair[1 - identityIndex]);
  mesh.setCluster(CLUSTER);
  mesh.replicas([{ peer: raw.id, meshAddrs: [] }]);
  const old = await raw.link(mesh); // The old link never responds to pings.
  const young = await raw.link(mesh);
  await until(() => old.control.ended);
  expect(old.control.received.at(-1)).toEqual({ bye: "replaced" });
  expect(young.control.ended).toBe(false);
  expect(events.map(({ type }) => type)).toEqual(["up"]);
});

test("a new connection is rejected as a duplicate while the link is responsive", async () => {
  await using harness = new MeshHarness();
  const [small, large] = await orderedIdentities();
  const { mesh, events } = await harness.add({ identity: small });
  await using raw = await RawPeer.start(large);
  mesh.setCluster(CLUSTER);
  mesh.replicas([{ peer: raw.id, meshAddrs: [] }]);
  const old = await raw.link(mesh);
  const connection = await raw.dial(mesh);
  const young = new RawStream(await connection.newStream("/muster/control/1"));
  young.sendJson({ hello: raw.hello() });
  await until(() => old.control.received.some((frame) => "ping" in (frame as object)));
  const ping = old.control.received.at(-1) as { ping: number };
  old.control.sendJson({ pong: ping.ping });
  await until(() => young.ended);
  expect(young.received).toEqual([{ bye: "duplicate" }]);
  expect(old.control.ended).toBe(false);
  expect(events.map(({ type }) => type)).toEqual(["up"]);
});

test("a non-member can use only the join protocol, for one exchange", async () => {
  await using harness = new MeshHarness();
  const [server, client] = [await harness.add(), await harness.add()];
  server.mesh.setCluster(CLUSTER);
  server.mesh.onJoin(async (channel) => {
    const question = await channel.receive(SOON);
    await channel.send({ from: channel.remote, question });
    await channel.send("goodbye");
  });
  const target = {
    peer: server.mesh.self,
    meshAddrs: ["/ip4/127.0.0.1/tcp/1", ...server.mesh.listenAddrs()],
  };
  await using channel = await client.mesh.openJoin(target, AbortSignal.timeout(10_000));
  expect(channel.remote).toBe(server.mesh.self);
  await channel.send({ hello: "may I?" });
  expect(await channel.receive(SOON)).toEqual({ from: client.mesh.self, question: { hello: "may I?" } });
  expect(await channel.receive(SOON)).toBe("goodbye");
  await expect(channel.receive(SOON)).rejects.toMatchObject({ kind: "peer_unreachable" });
  await expect(channel.send("more")).rejects.toMatchObject({ kind: "peer_unreachable" });

  await using raw = await RawPeer.start();
  const connection = await raw.dial(server.mesh);
  const stream = await connection.newStream("/muster/control/1");
  await until(() => connection.status !== "open");
  expect(stream.status).not.toBe("open");
  expect(server.mesh.connected()).toEqual([]);
});

test("a join fails with `peer_unreachable` on a wrong peer id, a closed port or a handler error", async () => {
  await using harness = new MeshHarness();
  const [server, client] = [await harness.add(), await harness.add()];
  server.mesh.onJoin(() => Promise.reject(new Error("out of order")));
  const meshAddrs = server.mesh.listenAddrs();
  const unreachable = { kind: "peer_unreachable" };
  const wrong = { peer: (await newIdentity()).peerId, meshAddrs };
  await expect(client.mesh.openJoin(wrong, AbortSignal.timeout(10_000))).rejects.toMatchObject(unreachable);
  const nonsense = { peer: "nonsense", meshAddrs };
  await expect(client.mesh.openJoin(nonsense, AbortSignal.timeout(10_000))).rejects.toMatchObject(
    unreachable,
  );
  const deadTarget = { peer: server.mesh.self, meshAddrs: ["/ip4/127.0.0.1/tcp/1"] };
  await expect(client.mesh.openJoin(deadTarget, AbortSignal.timeout(10_000))).rejects.toMatchObject(
    unreachable,
  );
  const target = { peer: server.mesh.self, meshAddrs };
  await using channel = await client.mesh.openJoin(target, AbortSignal.timeout(10_000));
  await expect(channel.receive(SOON)).rejects.toMatchObject(unreachable);
});

test("an oversized frame from a non-member closes the join channel", async () => {
  await using harness = new MeshHarness();
  const { mesh } = await harness.add();
  const ended = Promise.withResolvers<unknown>();
  mesh.onJoin(async (channel) => {
    await channel.receive(SOON).catch(ended.resolve);
  });
  await using raw = await RawPeer.start();
  const stream = await (await raw.dial(mesh)).newStream("/muster/join/1");
  stream.send(frameOf("", 1024 * 1024));
  expect(await ended.promise).toMatchObject({ kind: "peer_unreachable" });
  await until(() => stream.status !== "open");
});

test("disconnects non-members that flood streams or stay idle, without affecting members", async () => {
  await using harness = new MeshHarness();
  const [a, b] = [await harness.add(), await harness.add()];
  joinIntoCluster(harness.nodes);
  await untilMeshed(harness.nodes);
  b.mesh.onRequest("echo", async (_from, body) => body);
  await using raw = await RawPeer.start();
  const busy = await raw.dial(b.mesh);
  const silent = await raw.dial(b.mesh);
  const refused = Array.from({ length: 2000 }, () =>
    busy.newStream("/muster/bulk/1").then(
      () => 0,
      () => 1,
    ),
  );
  await expect(a.mesh.request(b.mesh.self, "control", "echo", 1, SOON)).resolves.toBe(1);
  await Promise.all(refused);
  await until(() => busy.status !== "open");
  if (silent.status === "open") await once(silent, "close");
  expect([...a.events, ...b.events].map(({ type }) => type)).toEqual(["up", "up"]);
});

test.each([
  ["large chunks to the end", 32_000, true],
  ["tiny replies only until its budget is used up", 1, false],
])("a non-member may fetch %s", async (_what, chars, finishes) => {
  await using harness = new MeshHarness();
  const { mesh } = await harness.add();
  mesh.onJoin(async (channel) => {
    for (;;) {
      await channel.receive(SOON);
      await channel.send({ piece: "x".repeat(chars) });
    }
  });
  await using raw = await RawPeer.start();
  const connection = await raw.dial(mesh);
  const channel = new JoinChannel({ connection, stream: await connection.newStream("/muster/join/1") });
  const fetchAll = async (): Promise<boolean> => {
    for (let n = 0; n < 600; n += 1) {
      await channel.send({ n });
      await channel.receive(SOON);
    }
    return true;
  };
  expect(await fetchAll().catch(() => false)).toBe(finishes);
});
