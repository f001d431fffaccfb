import { joinTransportSuite } from "#test/support/suites/join-transport.ts";
import { addressesOf, FakeJoinNetwork } from "./fake-join-network.ts";

joinTransportSuite("FakeJoinNetwork", async () => {
  const joinNetwork = new FakeJoinNetwork();
  const agent = (self: string) => ({ self, ...joinNetwork.transportOf(self, ["/ip4/10.0.0.1/tcp/9444"]) });
  return {
    joiner: agent("joiner"),
    sponsor: agent("sponsor"),
    sponsorAt: addressesOf("sponsor"),
    absentPeer: addressesOf("nobody"),
    [Symbol.asyncDispose]: async () => undefined,
  };
});
