import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { once } from "node:events";

import { expect, test } from "vitest";

import { MeshHarness, CLUSTER, until } from "./harness.ts";

/** Starts a TCP proxy to a loopback port that can hold back return traffic, simulating high latency. */
async function startStallingProxy(port: number) {
  const connections: { caller: Socket; agent: Socket }[] = [];
  const server = createServer((caller) => {
    const agent = connect({ host: "127.0.0.2", port });
    connections.push({ caller, agent });
    caller.pipe(agent);
    agent.pipe(caller);
    for (const socket of [caller, agent]) socket.on("error", () => socket.destroy());
    agent.on("close", () => caller.destroy());
    caller.on("close", () => agent.destroy());
  });
  server.listen(0, "127.0.0.3");
  await once(server, "listening");
  return {
    address: `/ip4/127.0.0.3/tcp/${(server.address() as AddressInfo).port}`,
    holdResponses: () => connections.forEach(({ caller, agent }) => agent.unpipe(caller)),
    close: () => {
      for (const { caller } of connections) caller.destroy();
      server.close();
    },
  };
}

test("sends more than a megabyte without waiting for a window update", async () => {
  await using harness = new MeshHarness();
  const [near, far] = [await harness.add(), await harness.add()];
  const proxy = await startStallingProxy(Number(far.mesh.listenAddrs()[0]?.split("/")[4]));
  try {
    let received = 0;
    far.mesh.onMessage("bulk", () => (received += 1));
    for (const { mesh } of harness.nodes) mesh.setCluster(CLUSTER);
    far.mesh.replicas([{ peer: near.mesh.self, meshAddrs: [] }]);
    near.mesh.replicas([{ peer: far.mesh.self, meshAddrs: [proxy.address] }]);
    await until(() => near.mesh.connected().length === 1 && far.mesh.connected().length === 1);
    // The first exchange enlarges the flow-control window.
    far.mesh.onRequest("there?", async () => "yes");
    expect(await near.mesh.request(far.mesh.self, "bulk", "there?", null, { timeoutMs: 30_000 })).toBe("yes");
    proxy.holdResponses();
    for (let i = 0; i < 15; i += 1) near.mesh.send(far.mesh.self, "bulk", "bulk", "x".repeat(100_000));
    await until(() => received === 15);
  } finally {
    proxy.close();
  }
});
