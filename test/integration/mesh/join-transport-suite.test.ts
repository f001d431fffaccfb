import { joinTransportSuite } from "#test/support/suites/join-transport.ts";
import { addressOf, MeshHarness, newIdentity } from "./harness.ts";

joinTransportSuite("Mesh on libp2p", async () => {
  const harness = new MeshHarness();
  const { mesh: joiner } = await harness.add();
  const { mesh: sponsor } = await harness.add();
  const { peerId } = await newIdentity();
  return {
    joiner,
    sponsor,
    sponsorAt: addressOf(sponsor),
    absentPeer: { peer: peerId, meshAddrs: ["/ip4/127.0.0.1/tcp/1"] },
    [Symbol.asyncDispose]: () => harness[Symbol.asyncDispose](),
  };
});
