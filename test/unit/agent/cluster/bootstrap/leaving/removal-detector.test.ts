import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { beforeEach, describe, expect, test } from "vitest";

import { RemovalDetector } from "#agent/cluster/bootstrap/leaving/removal-detector.ts";
import { NonMemberServer } from "#agent/cluster/bootstrap/non-member-server.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import { noSplit, proofs, scram } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { FakeJoinNetwork } from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { MemoryDisk, openMemoryStores } from "#test/support/fakes/memory-store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

const ME = "me";
const IDENTITY: ClusterIdentity = { clusterId: "c1", incarnation: 1, uid: 4, contacts: [] };
const BY = { by: "agent" };

let joinNetwork: FakeJoinNetwork;
let clock: FakeClock;
let others: LocalRegistry;
let own: LocalRegistry;
let removalCount: number;
/** Members connected to this host. */
let linked: string[];
let superseded: { peer: string; incarnation: number }[];

/** Sets up four members. The other three have removed this host, but its own registry predates that. */
beforeEach(async () => {
  joinNetwork = new FakeJoinNetwork();
  clock = new FakeClock();
  removalCount = 0;
  linked = [];
  superseded = [];
  const commands: Command[] = [
    makeCluster(makeMember(1, { peer: "a" })),
    { type: "member.add", member: makeMember(2, { peer: "b" }) },
    { type: "member.add", member: makeMember(3, { peer: "c" }) },
    { type: "member.add", member: makeMember(4, { peer: ME }) },
  ];
  [others, own] = [new LocalRegistry(), new LocalRegistry()];
  for (const command of commands) for (const registry of [others, own]) await registry.submit(command, BY);
  await others.submit({ type: "member.remove", peer: ME }, BY);
  own.quorum = false; // No contact with other members.
});

/** Starts a member that serves membership queries from `registry`. */
function startResponder(peer: string, registry = others, identity: ClusterIdentity | null = IDENTITY): void {
  const server = new NonMemberServer({
    self: peer,
    transport: {
      ...joinNetwork.transportOf(peer, []),
      isResponsive: () => Promise.resolve(false),
      onPeer: () => ({ [Symbol.dispose]: () => undefined }),
    },
    registry,
    identity: { ...openMemoryStores(new MemoryDisk()).identity, cluster: () => Promise.resolve(identity) },
    scram,
    proofs,
    loginThrottle: new QueuedLoginThrottle({ clock }),
    clock,
    log: new RecordingLog(),
    isMember: () => true,
    isAlive: () => true,
    copies: { handle: () => Promise.reject(new Error("nobody asks for copies here")) },
    split: noSplit(),
  });
  server.start();
}

function startCheck(isMember = true): RemovalDetector {
  const check = new RemovalDetector({
    self: ME,
    transport: {
      ...joinNetwork.transportOf(ME, []),
      refusing: () => [...own.state.members.keys()].filter((peer) => !linked.includes(peer)),
    },
    registry: own,
    identity: { cluster: () => Promise.resolve(IDENTITY) },
    clock,
    log: new RecordingLog(),
    isMember: () => isMember,
    onRemoved: async () => {
      removalCount += 1;
    },
    onSuperseded: (peer, incarnation) => void superseded.push({ peer, incarnation }),
  });
  check.start();
  return check;
}

describe("a host that has lost contact with its cluster", () => {
  test("accepts its removal when two members report it", async () => {
    startResponder("a");
    startResponder("b");
    await using _inquiry = startCheck();
    await clock.until(() => removalCount > 0, 30_000);
  });

  test.each<[string, () => void]>([
    ["a report from only one of several members", () => startResponder("a")],
    [
      "a report that another member contradicts",
      () => {
        startResponder("a");
        startResponder("b", own);
      },
    ],
    [
      "members of another cluster",
      () => {
        for (const peer of ["a", "b", "c"]) startResponder(peer, others, { ...IDENTITY, clusterId: "c2" });
      },
    ],
    [
      "a removal reported by another incarnation",
      () => {
        for (const peer of ["a", "b", "c"]) startResponder(peer, others, { ...IDENTITY, incarnation: 2 });
      },
    ],
    [
      "malformed responses",
      () => {
        for (const peer of ["a", "b", "c"]) startResponder(peer);
        joinNetwork.intercept = ({ count, body }) => (count === 0 ? body : { removed_at: 99 });
      },
    ],
  ])("ignores %s", async (_what, prepare) => {
    prepare();
    let messageCount = 0;
    const { intercept } = joinNetwork;
    joinNetwork.intercept = (one) => {
      messageCount += 1;
      return intercept(one);
    };
    await using _inquiry = startCheck();
    await clock.until(() => messageCount >= 4, 60_000);
    await Promise.all(joinNetwork.runningHandlers);
    await clock.advance(10_000);
    expect(removalCount).toBe(0);
  });

  test("learns from one member that the cluster was recovered without it", async () => {
    startResponder("b", own, { ...IDENTITY, incarnation: 2 });
    startResponder("c", own);
    await using _inquiry = startCheck();
    await clock.until(() => superseded.length > 0, 30_000);
    expect(superseded[0]).toEqual({ peer: "b", incarnation: 2 });
    expect(removalCount).toBe(0);
  });

  test.each<[string, ClusterIdentity]>([
    ["another cluster", { ...IDENTITY, clusterId: "c2", incarnation: 2 }],
    ["an earlier incarnation", { ...IDENTITY, incarnation: 0 }],
  ])("is not superseded by %s", async (_what, identity) => {
    startResponder("b", own, identity);
    let messageCount = 0;
    joinNetwork.intercept = ({ body }) => {
      messageCount += 1;
      return body;
    };
    await using _inquiry = startCheck();
    await clock.until(() => messageCount >= 4, 60_000);
    await Promise.all(joinNetwork.runningHandlers);
    expect(superseded).toEqual([]);
  });

  test("queries all disconnected members in small batches with backoff", async () => {
    const peers = Array.from({ length: 20 }, (_, i) => `p${i}`);
    own.quorum = true;
    for (const [i, peer] of peers.entries()) {
      await own.submit({ type: "member.add", member: makeMember(10 + i, { peer }) }, BY);
    }
    for (const peer of ["a", "b", "c", ...peers]) startResponder(peer, own);
    own.quorum = false;
    const queries: { readonly to: string; readonly atMs: number }[] = [];
    joinNetwork.intercept = ({ to, count, body }) => {
      if (count === 0) queries.push({ to, atMs: clock.monotonicMs() });
      return body;
    };
    linked = ["b", ...peers.slice(10)];
    await using _check = startCheck();
    await clock.advance(90_000);
    const rounds = [...new Set(queries.map(({ atMs }) => atMs))];
    expect(rounds.length).toBeGreaterThanOrEqual(6);
    expect(rounds.length).toBeLessThanOrEqual(10);
    expect(queries).toHaveLength(4 * rounds.length);
    expect(new Set(queries.map(({ to }) => to))).toEqual(new Set(["a", "c", ...peers.slice(0, 10)]));
  });

  test("detects its removal even if other removed hosts still list it", async () => {
    linked = ["c"];
    for (const peer of ["a", "b"]) startResponder(peer);
    startResponder("c", own);
    await using _check = startCheck();
    await clock.until(() => removalCount > 0, 30_000);
  });

  test("sends no queries if it has a leader, is not a member or is the only member", async () => {
    for (const peer of ["a", "b", "c"]) startResponder(peer);
    let messageCount = 0;
    joinNetwork.intercept = ({ body }) => {
      messageCount += 1;
      return body;
    };
    own.quorum = true;
    {
      await using _inquiry = startCheck();
      await clock.advance(30_000);
    }
    own.quorum = false;
    const status = own.status.bind(own);
    own.status = () => ({ ...status(), leader: "a" }); // Still catching up with a known leader.
    {
      await using _inquiry = startCheck();
      await clock.advance(30_000);
    }
    own.status = status;
    {
      await using _inquiry = startCheck(false);
      await clock.advance(30_000);
    }
    for (const peer of ["a", "b", "c"]) own.state.members.delete(peer);
    await using _inquiry = startCheck();
    await clock.advance(30_000);
    expect(messageCount).toBe(0);
  });
});
