import { beforeEach, expect, test } from "vitest";

import { Fence } from "#agent/bootstrap/leaving/fence.ts";
import type { MembershipReply } from "#agent/bootstrap/protocol/membership-messages.ts";
import type { PeerEvent, Wire } from "#agent/ports/transport.ts";
import type { Split } from "#shared/bootstrap/split.ts";
import { epochMs } from "#shared/lib/time.ts";
import { FakeBootstrap } from "#test/support/fake-bootstrap.ts";
import { FakeClock } from "#test/support/fake-clock.ts";
import { LocalRegistry } from "#test/support/local-registry.ts";
import { RecordingLog } from "#test/support/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { FakeBackups } from "#test/unit/agent/bootstrap/fake-host.ts";
import { FakeStrangers } from "#test/unit/agent/bootstrap/fake-strangers.ts";

const AT = { startedAt: epochMs(0), endedAt: epochMs(0) };
const OWN = { clusterId: "c", incarnation: 3, uid: 2, contacts: [] };
const LATER: MembershipReply = { cluster_id: "c", incarnation: 4, removed_at: null };

let clock: FakeClock;
let registry: LocalRegistry;
let bootstrap: FakeBootstrap;
let steps: string[];
let met: Split[];
let broken: Error | null;
let say: (event: PeerEvent) => void;
/** Response from the later cluster incarnation, or null for no response. */
let answer: MembershipReply | null;
let asked: Wire[];

/** Sets up a surviving member of a lost cluster, with no current or recent leader. */
beforeEach(async () => {
  clock = new FakeClock();
  registry = new LocalRegistry();
  bootstrap = new FakeBootstrap({ at: epochMs(0) });
  bootstrap.state = { name: "completed", action: "join_cluster", attempt: 1, ...AT };
  [steps, met, asked, broken, answer] = [[], [], [], null, LATER];
  await registry.submit(makeCluster(makeMember(1)), { by: "agent" });
  await registry.submit({ type: "member.add", member: makeMember(2) }, { by: "agent" });
  registry.quorum = false;
  const strangers = new FakeStrangers();
  strangers.transportOf("peer-1", []).onJoin(async (channel) => {
    asked.push(await channel.receive({ timeoutMs: 1000 }));
    if (answer !== null) await channel.send(answer);
  });
  const transport = {
    ...strangers.transportOf("peer-2", []),
    onPeer: (listener: (event: PeerEvent) => void) => {
      say = listener;
      return { [Symbol.dispose]: () => undefined };
    },
  };
  const participation = {
    identity: OWN,
    copy: async () => ({ identity: OWN, state: registry.state }),
    stop: async () => void steps.push("stop"),
    resume: async () => void steps.push("resume"),
  };
  const removed = async (why: string): Promise<void> => {
    if (broken !== null) throw broken;
    steps.push(why);
    bootstrap.state = { name: "idle", reason: why };
  };
  new Fence({
    transport,
    registry,
    participation,
    bootstrap: Object.assign(bootstrap, { removed }),
    backups: new FakeBackups(),
    split: { met: (split) => void met.push(split) },
    clock,
    log: new RecordingLog(),
  }).start();
});

const hear = async (peer: string, incarnation: number): Promise<void> => {
  say({ type: "outlived", peer, incarnation });
  await clock.advance(20_000);
};
const OUT = ["stop", expect.stringMatching(/recovered without this host \(incarnation 4\).*uid 2 /)];

test("leaves with rejoin instructions when a member reports a later incarnation", async () => {
  await hear("peer-1", 4);
  expect(steps).toEqual(OUT);
  await hear("peer-1", 4);
  expect(steps).toHaveLength(2);
});

test.each([
  ["a stranger", "peer-9", 4],
  ["a member of this incarnation", "peer-1", 3],
  ["a member of an earlier one", "peer-1", 2],
])("ignores a report from %s", async (_who, peer, incarnation) => {
  await hear(peer, incarnation);
  expect([steps, asked]).toEqual([[], []]);
});

test("ignores a report while this host is recovering the cluster", async () => {
  bootstrap.state = { name: "running", action: "recover_cluster", attempt: 2, startedAt: AT.startedAt };
  await hear("peer-1", 4);
  expect(steps).toEqual([]);
});

test("retries after a disk error", async () => {
  broken = new Error("EIO");
  await hear("peer-1", 4);
  expect(steps).toEqual(["stop"]);
  broken = null;
  await clock.until(() => steps.length > 1);
  expect(steps).toEqual(["stop", ...OUT]);
});

test("records a split instead of leaving if a leader appears in time", async () => {
  say({ type: "outlived", peer: "peer-1", incarnation: 4 });
  await clock.advance(5000);
  registry.quorum = true;
  await clock.advance(60_000);
  expect(steps).toEqual([]);
  expect(met[0]).toEqual({ incarnation: 4, peer: "peer-1", partedAt: null });
});

test("trusts the peer's handshake if the follow-up query gets no response", async () => {
  answer = null;
  await hear("peer-1", 4);
  expect(steps).toEqual(OUT);
});

test("a member of a live cluster stays a member if it is isolated later", async () => {
  registry.quorum = true;
  const parting = { recovered_ms_ago: 60_000, index: 1, knows_split: true };
  answer = { ...LATER, parting };
  await hear("peer-1", 4);
  expect(met).toEqual([{ incarnation: 4, peer: "peer-1", partedAt: 1 }]);
  expect(asked[0]).toMatchObject({ incarnation: 3, led_ms_ago: 0 });
  registry.quorum = false;
  answer = null;
  await clock.advance(600_000);
  expect(steps).toEqual([]);
  const { length } = asked;
  await clock.advance(600_000);
  expect(asked).toHaveLength(length);
});
