import { expect, test } from "vitest";

import { Cluster } from "#agent/cluster.ts";
import type { HostFacts } from "#shared/model/hardware.ts";
import type { PeerAddresses } from "#agent/ports/transport.ts";
import { FakeClock } from "#test/support/fake-clock.ts";
import { FakeMembership } from "#test/support/fake-membership.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { ownedRegistry } from "./owned-registry.ts";

const BY = { by: "agent" } as const;
const IDENTITY = { clusterId: "c1", incarnation: 1, uid: 1, contacts: [] };
const [OLD, NEW, THIRD] = ["/ip4/10.0.0.2/tcp/1", "/ip4/10.0.9.2/tcp/1", "/ip4/10.0.9.3/tcp/1"] as const;

/** Sets up a two-member cluster whose registry has the other member's old address. */
async function memberOfTwo() {
  const local = ownedRegistry();
  const self = makeMember(1);
  const other = makeMember(2, { mesh_addrs: [OLD] });
  await local.submit(makeCluster(self), BY);
  await local.submit({ type: "member.add", member: other }, BY);
  const membership = Object.assign(new FakeMembership(self.peer), { setMembers: () => undefined });
  const told: (readonly PeerAddresses[])[] = [];
  const doubted: string[] = [];
  const transport = {
    self: self.peer,
    setCluster: () => undefined,
    setMembers: (members: readonly PeerAddresses[]) => void told.push(members),
    doubt: (peer: string) => void doubted.push(peer),
  };
  const clock = new FakeClock();
  const cluster = new Cluster({ registry: local, transport, membership, clock });
  await cluster.resume(IDENTITY);
  const hear = (peer: string, meshAddrs: readonly string[]): void => {
    membership.hear({ peer, name: "any", facts: {} as HostFacts, apiUrls: [], meshAddrs });
  };
  return { clock, cluster, told, doubted, membership, other: other.peer, hear, local };
}

test("dials a member's gossiped address before the registry has it", async () => {
  const { told, other, hear } = await memberOfTwo();
  expect(told.at(-1)).toEqual([{ peer: other, meshAddrs: [OLD] }]);
  hear(other, [NEW]);
  expect(told.at(-1)).toEqual([{ peer: other, meshAddrs: [NEW, OLD] }]);
  hear(other, [THIRD]);
  expect(told.at(-1)).toEqual([{ peer: other, meshAddrs: [THIRD, OLD] }]);
});

test("ignores unchanged addresses and non-members", async () => {
  const { cluster, told, other, hear } = await memberOfTwo();
  const before = told.length;
  hear(other, [OLD]);
  hear("a stranger", [NEW]);
  expect(told).toHaveLength(before);
  await cluster.forget();
  hear(other, [NEW]);
  expect(told.at(-1)).toEqual([]);
});

test("a change of the registry leaves the reported addresses in place", async () => {
  const { clock, told, other, hear, local } = await memberOfTwo();
  hear(other, [NEW]);
  await local.submit({ type: "member.update", peer: other, mesh_addrs: [NEW] }, BY);
  await clock.advance(250);
  expect(told.at(-1)).toEqual([{ peer: other, meshAddrs: [NEW] }]);
});

test("passes members from a snapshot to the transport immediately", async () => {
  const { told, other, local } = await memberOfTwo();
  local.leap({ type: "member.add", member: makeMember(3, { mesh_addrs: [THIRD] }) });
  expect(told.at(-1)).toEqual([
    { peer: other, meshAddrs: [OLD] },
    { peer: "peer-3", meshAddrs: [THIRD] },
  ]);
});

test("batches rapid member additions, as during log replay", async () => {
  const { clock, told, local } = await memberOfTwo();
  const before = told.length;
  for (let n = 3; n < 60; n += 1) await local.submit({ type: "member.add", member: makeMember(n) }, BY);
  expect(told.length).toBeLessThanOrEqual(before + 1);
  await clock.advance(250);
  expect(told.at(-1)).toHaveLength(58);
  expect(told.length).toBeLessThanOrEqual(before + 2);
});

test("flags a connection as suspect only when its member is declared dead", async () => {
  const { doubted, membership, other, hear } = await memberOfTwo();
  hear(other, [OLD]);
  membership.find(other, "suspect");
  expect(doubted).toEqual([]);
  membership.find(other, "dead");
  expect(doubted).toEqual([other]);
});
