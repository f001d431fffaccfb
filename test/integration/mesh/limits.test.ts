import { once } from "node:events";
import { connect, type Socket } from "node:net";

import { expect, test } from "vitest";

import { JOIN_CONNECTIONS_MAX, MESH_REQUESTS_MAX } from "#shared/lib/limits.ts";
import { addressOf, MeshHarness, CLUSTER, newIdentity, until } from "./harness.ts";
import { frameOf, RawPeer } from "./raw-peer.ts";

// Each mesh limit must be enforced and its slots released: a leaking counter would eventually lock out all peers.

const SOON = { timeoutMs: 10_000 } as const;

/** Creates a mesh with one member that sends no automatic responses. */
async function meshWithRawMember(harness: MeshHarness) {
  const identity = await newIdentity();
  const { mesh } = await harness.add();
  mesh.setCluster(CLUSTER);
  mesh.replicas([{ peer: identity.peerId, meshAddrs: [] }]);
  return { mesh, raw: await RawPeer.start(identity) };
}

test("closed non-member connections do not count toward the per-address limit", async () => {
  await using harness = new MeshHarness();
  const [server, client] = [await harness.add(), await harness.add()];
  server.mesh.onJoin(async (channel) => channel.send(await channel.receive(SOON)));
  await using raw = await RawPeer.start();
  for (let n = 0; n < JOIN_CONNECTIONS_MAX / 2; n += 1) await (await raw.dial(server.mesh)).close();
  await using channel = await client.mesh.openJoin(addressOf(server.mesh), AbortSignal.timeout(10_000));
  await channel.send("may I?");
  expect(await channel.receive(SOON)).toBe("may I?");
});

test("limits stalled handshakes per address, so hosts at other addresses can join", async () => {
  await using harness = new MeshHarness();
  const [server, client] = [await harness.add({ handshakesMax: 6 }), await harness.add()];
  const over = Promise.withResolvers<void>();
  server.mesh.onJoin(async (channel) => {
    await channel.send(await channel.receive(SOON));
    await over.promise;
  });
  const [, , host, , port] = server.mesh.listenAddrs()[0]?.split("/") ?? [];
  const silent = (): Socket => connect({ host, port: Number(port), localAddress: "127.0.0.3" });
  const waiting = [silent(), silent(), silent()];
  await Promise.all(waiting.map((socket) => once(socket, "connect")));
  await new Promise((resolve) => silent().on("error", resolve).on("close", resolve).resume());
  expect(waiting.map(({ readableEnded, closed }) => readableEnded || closed)).toEqual([false, false, false]);

  await using open = new AsyncDisposableStack();
  for (let n = 0; n < 4; n += 1) {
    const channel = await client.mesh.openJoin(addressOf(server.mesh), AbortSignal.timeout(10_000));
    open.use(channel);
    await channel.send("may I?");
    expect(await channel.receive(SOON)).toBe("may I?");
  }
  over.resolve();
  for (const socket of waiting) socket.destroy();
});

test("accepts 100 concurrent join channels from one address", async () => {
  await using harness = new MeshHarness();
  const { mesh } = await harness.add();
  const all = Promise.withResolvers<void>();
  let here = 0;
  mesh.onJoin(async (channel) => {
    await channel.receive(SOON);
    here += 1;
    if (here === 100) all.resolve();
    await all.promise;
  });
  await using raw = await RawPeer.start();
  for (let n = 0; n < 100; n += 1) {
    // Dial sequentially: libp2p merges concurrent dials into one connection.
    const stream = await (await raw.dial(mesh)).newStream("/muster/join/1");
    stream.send(frameOf('"may I?"'));
  }
  await all.promise;
});

test("disconnects a non-member that exceeds 16 unread messages", async () => {
  await using harness = new MeshHarness();
  const { mesh } = await harness.add();
  const ended = Promise.withResolvers<void>();
  const read = Promise.withResolvers<unknown[]>();
  mesh.onJoin(async (channel) => {
    await ended.promise;
    const messages: unknown[] = [];
    for (;;) {
      const next = await channel.receive(SOON).catch(() => null);
      if (next === null) break;
      messages.push(next);
    }
    read.resolve(messages);
  });
  await using raw = await RawPeer.start();
  const stream = await (await raw.dial(mesh)).newStream("/muster/join/1");
  const words = Array.from({ length: 20 }, (_, n) => n + 1);
  stream.send(Buffer.concat(words.map((word) => frameOf(JSON.stringify(word)))));
  await until(() => stream.status !== "open");
  ended.resolve();
  expect(await read.promise).toEqual(words.slice(0, 16));
});

test("limits pending outgoing requests and frees their slots on abort", async () => {
  await using harness = new MeshHarness();
  const { mesh, raw } = await meshWithRawMember(harness);
  await using _raw = raw;
  const { control } = await raw.link(mesh);
  const over = new AbortController();
  const ask = (signal?: AbortSignal): Promise<unknown> =>
    mesh.request(raw.id, "control", "any", null, { timeoutMs: 60_000, ...(signal && { signal }) });
  const waiting = Array.from({ length: MESH_REQUESTS_MAX }, () => ask(over.signal));
  await expect(ask()).rejects.toMatchObject({ kind: "peer_unreachable" });
  over.abort(new Error("enough"));
  for (const { status } of await Promise.allSettled(waiting)) expect(status).toBe("rejected");

  const pendingRequest = ask();
  const id = MESH_REQUESTS_MAX + 1; // The rejected request used no id.
  await until(() => control.received.some((frame) => (frame as { q?: number }).q === id));
  control.sendJson({ a: id, b: "at last" });
  expect(await pendingRequest).toBe("at last");
});

test("limits concurrent incoming requests and frees their slots on completion", async () => {
  await using harness = new MeshHarness();
  const { mesh, raw } = await meshWithRawMember(harness);
  await using _raw = raw;
  const { control } = await raw.link(mesh);
  const done = Promise.withResolvers<null>();
  mesh.onRequest("slow", () => done.promise);
  const ask = (q: number): void => control.sendJson({ q, m: "slow", b: null });
  const responseTo = (q: number): unknown =>
    control.received.find((frame) => (frame as { a?: number }).a === q);
  for (let q = 1; q <= MESH_REQUESTS_MAX + 1; q += 1) ask(q);
  await until(() => responseTo(MESH_REQUESTS_MAX + 1) !== undefined);
  expect(responseTo(MESH_REQUESTS_MAX + 1)).toMatchObject({ e: { kind: "overloaded" } });
  expect(responseTo(MESH_REQUESTS_MAX)).toBeUndefined();

  done.resolve(null);
  await until(() => responseTo(MESH_REQUESTS_MAX) !== undefined);
  ask(MESH_REQUESTS_MAX + 2);
  await until(() => responseTo(MESH_REQUESTS_MAX + 2) !== undefined);
  expect(responseTo(MESH_REQUESTS_MAX + 2)).toEqual({ a: MESH_REQUESTS_MAX + 2, b: null });
});
