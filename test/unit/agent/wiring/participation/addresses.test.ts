import { expect, test } from "vitest";

import { Cluster } from "#agent/wiring/cluster-membership-sync.ts";
import type { HostFacts } from "#shared/model/host-facts.ts";
import type { PeerAddresses } from "#agent/ports/mesh-transport.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { stubRegistry } from "./stub-registry.ts";

const BY = { by: "agent" } as const;
const IDENTITY = { clusterId: "c1", incarnation: 1, uid: 1, contacts: [] };
const [OLD, NEW, THIRD] = ["/ip4/10.0.0.2/tcp/1", "/ip4/10.0.9.2/tcp/1", "/ip4/10.0.9.3/tcp/1"] as const;

/** Sets up a two-member cluster whose registry has the other member's old address. */
async function memberOfTwo() {
  const local = stubRegistry();
  const self = makeMember(1);
  const other = makeMember(2, { mesh_addrs: [OLD] });
  await local.submit(makeCluster(self), BY);
  await local.submit({ type: "member.add", member: other }, BY);
  const membership = Object.assign(new FakeMembership(self.peer), { replicas: () => undefined });
  const memberUpdates: (readonly PeerAddresses[])[] = [];
  const doubted: string[] = [];
  const transport = {
    self: self.peer,
    setCluster: () => undefined,
    replicas: (members: readonly PeerAddresses[]) => void memberUpdates.push(members),
    dropIfUnresponsive: (peer: string) => void doubted.push(peer),
  };
  const clock = new FakeClock();
  const cluster = new Cluster({ registry: local, transport, membership, clock });
  await cluster.resume(IDENTITY);
  const gossipAddresses = (peer: string, meshAddrs: readonly string[]): void => {
    membership.receive({ peer, name: "any", facts: {} as HostFacts, apiUrls: [], meshAddrs });
  };
  return {
    clock,
    cluster,
    memberUpdates,
    doubted,
    membership,
    other: other.peer,
    gossipAddresses,
    local,
  };
}

test("dials a member's gossiped address before the registry has it", async () => {
  const { memberUpdates, other, gossipAddresses } = await memberOfTwo();
  expect(memberUpdates.at(-1)).toEqual([{ peer: other, meshAddrs: [OLD] }]);
  gossipAddresses(other, [NEW]);
  expect(memberUpdates.at(-1)).toEqual([{ peer: other, meshAddrs: [NEW, OLD] }]);
  gossipAddresses(other, [THIRD]);
  expect(memberUpdates.at(-1)).toEqual([{ peer: other, meshAddrs: [THIRD, OLD] }]);
});

test("ignores unchanged addresses and non-members", async () => {
  const { cluster, memberUpdates, other, gossipAddresses } = await memberOfTwo();
  const before = memberUpdates.length;
  gossipAddresses(other, [OLD]);
  gossipAddresses("a stranger", [NEW]);
  expect(memberUpdates).toHaveLength(before);
  await cluster.forget();
  gossipAddresses(other, [NEW]);
  expect(memberUpdates.at(-1)).toEqual([]);
});

test("a change of the registry leaves the reported addresses in place", async () => {
  const { clock, memberUpdates, other, gossipAddresses, local } = await memberOfTwo();
  gossipAddresses(other, [NEW]);
  await local.submit({ type: "member.update", peer: other, mesh_addrs: [NEW] }, BY);
  await clock.advance(250);
  expect(memberUpdates.at(-1)).toEqual([{ peer: other, meshAddrs: [NEW] }]);
});

test("passes members from a snapshot to the transport immediately", async () => {
  const { memberUpdates, other, local } = await memberOfTwo();
  local.applyAsSnapshot({ type: "member.add", member: makeMember(3, { mesh_addrs: [THIRD] }) });
  expect(memberUpdates.at(-1)).toEqual([
    { peer: other, meshAddrs: [OLD] },
    { peer: "peer-3", meshAddrs: [THIRD] },
  ]);
});

test("batches rapid member additions, as during log replay", async () => {
  const { clock, memberUpdates, local } = await memberOfTwo();
  const before = memberUpdates.length;
  for (let n = 3; n < 60; n += 1) await local.submit({ type: "member.add", member: makeMember(n) }, BY);
  expect(memberUpdates.length).toBeLessThanOrEqual(before + 1);
  await clock.advance(250);
  expect(memberUpdates.at(-1)).toHaveLength(58);
  expect(memberUpdates.length).toBeLessThanOrEqual(before + 2);
});

test("flags a connection as suspect only when its member is declared dead", async () => {
  const { doubted, membership, other, gossipAddresses } = await memberOfTwo();
  gossipAddresses(other, [OLD]);
  membership.setLiveness(other, "suspect");
  expect(doubted).toEqual([]);
  membership.setLiveness(other, "dead");
  expect(doubted).toEqual([other]);
});
