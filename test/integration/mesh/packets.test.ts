import { Socket } from "node:net";
import { expect, test, vi } from "vitest";

import { MeshHarness, joinIntoCluster, untilMeshed } from "./harness.ts";

const SOON = { timeoutMs: 20_000 } as const;

// Packets dominate the cost of a message, so a small one must take only one. Infrequent flow-control window updates
// must never stall a stream.
test("a small message takes one packet and triggers no acknowledgement packet", async () => {
  await using harness = new MeshHarness();
  const [a, b] = [await harness.add(), await harness.add()];
  joinIntoCluster(harness.nodes);
  await untilMeshed(harness.nodes);
  b.mesh.onRequest("echo", async (_from, body) => body);
  await a.mesh.request(b.mesh.self, "control", "echo", 0, SOON); // Opens the stream.
  const write = vi.spyOn(Socket.prototype, "write");
  try {
    for (let i = 0; i < 100; i += 1) await a.mesh.request(b.mesh.self, "control", "echo", i, SOON);
    // Count per socket: a duplicate connection from simultaneous dials may still be closing.
    const packets = new Map<unknown, number>();
    for (const socket of write.mock.contexts) packets.set(socket, (packets.get(socket) ?? 0) + 1);
    const linkPacketCounts = [...packets.values()].sort((one, other) => other - one).slice(0, 2);
    expect(linkPacketCounts).toEqual([100, 100]);
  } finally {
    write.mockRestore();
  }
});

test.each(["control", "bulk"] as const)(
  "many windows' worth of messages of all sizes arrive whole and in order on the %s stream",
  async (stream) => {
    await using harness = new MeshHarness();
    const [a, b] = [await harness.add(), await harness.add()];
    joinIntoCluster(harness.nodes);
    await untilMeshed(harness.nodes);
    const sizes = [1, 100, 65_000, 130_000, 262_144, 262_143, 3_000_000, 7, 1_000_000, 131_072];
    b.mesh.onRequest("size", async (_from, body) => (body as string).length);
    for (let round = 0; round < 3; round += 1) {
      const requests = sizes.map((size) =>
        a.mesh.request(b.mesh.self, stream, "size", "x".repeat(size), SOON),
      );
      await expect(Promise.all(requests)).resolves.toEqual(sizes);
    }
  },
);
