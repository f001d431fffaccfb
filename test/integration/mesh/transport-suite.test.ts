import { transportSuite } from "#test/support/suites/mesh-transport.ts";
import { acceptedConnections, MeshHarness, joinIntoCluster, until, untilMeshed } from "./harness.ts";

transportSuite("Mesh on libp2p", async () => {
  const harness = new MeshHarness();
  const [a, b, c] = [await harness.add(), await harness.add(), await harness.add()];
  joinIntoCluster(harness.nodes);
  await untilMeshed(harness.nodes);
  await until(async () => (await acceptedConnections(harness.nodes)) === 3); // Wait until no duplicate connection is pending.
  return {
    nodes: [a.mesh, b.mesh, c.mesh],
    kill: () => c.mesh.close(),
    [Symbol.asyncDispose]: () => harness[Symbol.asyncDispose](),
  };
});
