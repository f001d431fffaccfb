import { GuessLine } from "#agent/credentials/guess-line.ts";
import { beforeEach, describe, expect, test } from "vitest";

import { MembershipCheck } from "#agent/bootstrap/leaving/membership-check.ts";
import { StrangerServer } from "#agent/bootstrap/stranger-server.ts";
import type { ClusterIdentity } from "#agent/ports/store.ts";
import { noSplit, proofs, scram } from "#test/unit/agent/bootstrap/fake-host.ts";
import { FakeStrangers } from "#test/unit/agent/bootstrap/fake-strangers.ts";
import type { Command } from "#shared/registry/commands.ts";
import { FakeClock } from "#test/support/fake-clock.ts";
import { LocalRegistry } from "#test/support/local-registry.ts";
import { MemoryDisk, openMemoryStores } from "#test/support/memory-store.ts";
import { RecordingLog } from "#test/support/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

const ME = "me";
const IDENTITY: ClusterIdentity = { clusterId: "c1", incarnation: 1, uid: 4, contacts: [] };
const BY = { by: "agent" };

let strangers: FakeStrangers;
let clock: FakeClock;
let others: LocalRegistry;
let own: LocalRegistry;
let heard: number;
/** Members connected to this host. */
let linked: string[];
let outlived: { peer: string; incarnation: number }[];

/** Sets up four members. The other three have removed this host, but its own registry predates that. */
beforeEach(async () => {
  strangers = new FakeStrangers();
  clock = new FakeClock();
  heard = 0;
  linked = [];
  outlived = [];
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
function answers(peer: string, registry = others, identity: ClusterIdentity | null = IDENTITY): void {
  const server = new StrangerServer({
    self: peer,
    transport: {
      ...strangers.transportOf(peer, []),
      answers: () => Promise.resolve(false),
      onPeer: () => ({ [Symbol.dispose]: () => undefined }),
    },
    registry,
    identity: { ...openMemoryStores(new MemoryDisk()).identity, cluster: () => Promise.resolve(identity) },
    scram,
    proofs,
    guesses: new GuessLine({ clock }),
    clock,
    log: new RecordingLog(),
    isMember: () => true,
    isAlive: () => true,
    copies: { answer: () => Promise.reject(new Error("nobody asks for copies here")) },
    split: noSplit(),
  });
  server.start();
}

function startCheck(isMember = true): MembershipCheck {
  const check = new MembershipCheck({
    self: ME,
    transport: {
      ...strangers.transportOf(ME, []),
      refusing: () => [...own.state.members.keys()].filter((peer) => !linked.includes(peer)),
    },
    registry: own,
    identity: { cluster: () => Promise.resolve(IDENTITY) },
    clock,
    log: new RecordingLog(),
    isMember: () => isMember,
    onRemoved: async () => {
      heard += 1;
    },
    onOutlived: (peer, incarnation) => void outlived.push({ peer, incarnation }),
  });
  check.start();
  return check;
}

describe("a host that has lost contact with its cluster", () => {
  test("accepts its removal when two members report it", async () => {
    answers("a");
    answers("b");
    await using _inquiry = startCheck();
    await clock.until(() => heard > 0, 30_000);
  });

  test.each<[string, () => void]>([
    ["one member alone, where there are more", () => answers("a")],
    [
      "one of two, when the other one knows it as a member",
      () => {
        answers("a");
        answers("b", own);
      },
    ],
    [
      "members of another cluster",
      () => {
        for (const peer of ["a", "b", "c"]) answers(peer, others, { ...IDENTITY, clusterId: "c2" });
      },
    ],
    [
      "a removal that members of another incarnation tell of",
      () => {
        for (const peer of ["a", "b", "c"]) answers(peer, others, { ...IDENTITY, incarnation: 2 });
      },
    ],
    [
      "answers that are no answers",
      () => {
        for (const peer of ["a", "b", "c"]) answers(peer);
        strangers.meddle = ({ count, body }) => (count === 0 ? body : { removed_at: 99 });
      },
    ],
  ])("ignores %s", async (_what, prepare) => {
    prepare();
    let said = 0;
    const { meddle } = strangers;
    strangers.meddle = (one) => {
      said += 1;
      return meddle(one);
    };
    await using _inquiry = startCheck();
    await clock.until(() => said >= 4, 60_000);
    await Promise.all(strangers.busy);
    await clock.advance(10_000);
    expect(heard).toBe(0);
  });

  test("learns from one member that the cluster was recovered without it", async () => {
    answers("b", own, { ...IDENTITY, incarnation: 2 });
    answers("c", own);
    await using _inquiry = startCheck();
    await clock.until(() => outlived.length > 0, 30_000);
    expect(outlived[0]).toEqual({ peer: "b", incarnation: 2 });
    expect(heard).toBe(0);
  });

  test.each<[string, ClusterIdentity]>([
    ["another cluster", { ...IDENTITY, clusterId: "c2", incarnation: 2 }],
    ["an earlier incarnation", { ...IDENTITY, incarnation: 0 }],
  ])("is not superseded by %s", async (_what, identity) => {
    answers("b", own, identity);
    let said = 0;
    strangers.meddle = ({ body }) => {
      said += 1;
      return body;
    };
    await using _inquiry = startCheck();
    await clock.until(() => said >= 4, 60_000);
    await Promise.all(strangers.busy);
    expect(outlived).toEqual([]);
  });

  test("queries all disconnected members in small batches with backoff", async () => {
    const peers = Array.from({ length: 20 }, (_, i) => `p${i}`);
    own.quorum = true;
    for (const [i, peer] of peers.entries()) {
      await own.submit({ type: "member.add", member: makeMember(10 + i, { peer }) }, BY);
    }
    for (const peer of ["a", "b", "c", ...peers]) answers(peer, own);
    own.quorum = false;
    const asked: { readonly to: string; readonly atMs: number }[] = [];
    strangers.meddle = ({ to, count, body }) => {
      if (count === 0) asked.push({ to, atMs: clock.monotonicMs() });
      return body;
    };
    linked = ["b", ...peers.slice(10)];
    await using _check = startCheck();
    await clock.advance(90_000);
    const rounds = [...new Set(asked.map(({ atMs }) => atMs))];
    expect(rounds.length).toBeGreaterThanOrEqual(6);
    expect(rounds.length).toBeLessThanOrEqual(10);
    expect(asked).toHaveLength(4 * rounds.length);
    expect(new Set(asked.map(({ to }) => to))).toEqual(new Set(["a", "c", ...peers.slice(0, 10)]));
  });

  test("detects its removal even if other removed hosts still list it", async () => {
    linked = ["c"];
    for (const peer of ["a", "b"]) answers(peer);
    answers("c", own);
    await using _check = startCheck();
    await clock.until(() => heard > 0, 30_000);
  });

  test("sends no queries if it has a leader, is not a member or is the only member", async () => {
    for (const peer of ["a", "b", "c"]) answers(peer);
    let said = 0;
    strangers.meddle = ({ body }) => {
      said += 1;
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
    expect(said).toBe(0);
  });
});
