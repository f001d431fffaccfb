import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { expect, test } from "vitest";

import { acceptedConnections, MeshHarness, joinIntoCluster, until, untilMeshed } from "./harness.ts";

/** Counts the connections accepted by servers in this process, using Node's diagnostics channel. */
function countAccepted(): Disposable & { readonly count: number } {
  let count = 0;
  const add = (): void => void (count += 1);
  subscribe("net.server.socket", add);
  return {
    get count() {
      return count;
    },
    [Symbol.dispose]: () => void unsubscribe("net.server.socket", add),
  };
}

// If both peers of each pair dialed simultaneously, there would be two connections per link.
test("agents that connect or reconnect simultaneously open few redundant connections", async () => {
  const AGENTS = 10;
  const LINKS = (AGENTS * (AGENTS - 1)) / 2;
  await using harness = new MeshHarness();
  for (let i = 0; i < AGENTS; i += 1) await harness.add();
  for (const incarnation of [1, 2]) {
    using accepted = countAccepted();
    if (incarnation === 1) joinIntoCluster(harness.nodes);
    for (const { mesh } of harness.nodes) mesh.setCluster({ clusterId: "test-cluster", incarnation });
    await untilMeshed(harness.nodes);
    await until(async () => (await acceptedConnections(harness.nodes)) === LINKS);
    expect(accepted.count).toBeGreaterThanOrEqual(LINKS);
    expect(accepted.count).toBeLessThan(1.75 * LINKS);
  }
});
