import { expect, test } from "vitest";

import { Cluster } from "#agent/wiring/cluster-membership-sync.ts";
import type { PeerAddresses } from "#agent/ports/mesh-transport.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { stubRegistry } from "./stub-registry.ts";

const BY = { by: "agent" } as const;
const IDENTITY = { clusterId: "c", incarnation: 1, uid: 1, contacts: [] };

async function clusterOfThree() {
  const local = stubRegistry();
  const self = makeMember(1);
  await local.submit(makeCluster(self), BY);
  for (const n of [2, 3]) await local.submit({ type: "member.add", member: makeMember(n) }, BY);
  const clock = new FakeClock();
  const probed: string[][] = [];
  const linked: string[][] = [];
  const cluster = new Cluster({
    registry: local,
    clock,
    transport: {
      self: self.peer,
      setCluster: () => undefined,
      replicas: (members: readonly PeerAddresses[]) => void linked.push(members.map(({ peer }) => peer)),
      dropIfUnresponsive: () => undefined,
    },
    membership: Object.assign(new FakeMembership(self.peer), {
      replicas: (members: readonly { peer: string }[]) => void probed.push(members.map(({ peer }) => peer)),
    }),
  });
  await cluster.resume(IDENTITY);
  return { cluster, local, clock, probed, linked };
}

test("a removed member stays connected briefly so that it receives its removal", async () => {
  const { local, clock, probed, linked } = await clusterOfThree();
  await local.submit({ type: "member.remove", peer: "peer-3" }, BY);
  await clock.advance(250);
  expect(probed.at(-1)).toEqual(["peer-1", "peer-2"]);
  expect(linked.at(-1)).toEqual(["peer-2", "peer-3"]);
  await clock.advance(750);
  await local.submit({ type: "member.remove", peer: "peer-2" }, BY);
  expect(linked.at(-1)).toEqual(["peer-3", "peer-2"]);
  await clock.advance(1500);
  expect(linked.at(-1)).toEqual(["peer-2"]);
  await clock.advance(5000);
  expect(linked.at(-1)).toEqual([]);
});

test("leaving the cluster disconnects all peers, including recently removed ones", async () => {
  const { cluster, local, clock, linked } = await clusterOfThree();
  await local.submit({ type: "member.remove", peer: "peer-3" }, BY);
  await cluster.forget();
  expect(linked.at(-1)).toEqual([]);
  await clock.advance(5000);
  expect(linked.at(-1)).toEqual([]);
});
