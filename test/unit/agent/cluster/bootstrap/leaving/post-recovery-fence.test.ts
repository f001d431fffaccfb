import { beforeEach, expect, test } from "vitest";

import { PostRecoveryFence } from "#agent/cluster/bootstrap/leaving/post-recovery-fence.ts";
import type { MembershipReply } from "#agent/cluster/bootstrap/protocol/membership-query-messages.ts";
import type { PeerEvent, Wire } from "#agent/ports/mesh-transport.ts";
import type { Split } from "#shared/cluster/bootstrap/split-brain.ts";
import { epochMs } from "#shared/lib/time.ts";
import { FakeBootstrap } from "#test/support/fakes/fake-bootstrap.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { FakeBackups } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { FakeJoinNetwork } from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";

const AT = { startedAt: epochMs(0), endedAt: epochMs(0) };
const OWN = { clusterId: "c", incarnation: 3, uid: 2, contacts: [] };
const LATER: MembershipReply = { cluster_id: "c", incarnation: 4, removed_at: null, lives: true };

let clock: FakeClock;
let registry: LocalRegistry;
let bootstrap: FakeBootstrap;
let steps: string[];
let splits: Split[];
let broken: Error | null;
let emitPeerEvent: (event: PeerEvent) => void;
/** Response from the later cluster incarnation, or null for no response. */
let response: MembershipReply | null;
let requests: Wire[];

/** Sets up a surviving member of a lost cluster, with no current or recent leader. */
beforeEach(async () => {
  clock = new FakeClock();
  registry = new LocalRegistry();
  bootstrap = new FakeBootstrap({ at: epochMs(0) });
  bootstrap.state = { name: "completed", action: "join_cluster", attempt: 1, ...AT };
  [steps, splits, requests, broken, response] = [[], [], [], null, LATER];
  await registry.submit(makeCluster(makeMember(1)), { by: "agent" });
  await registry.submit({ type: "member.add", member: makeMember(2) }, { by: "agent" });
  registry.quorum = false;
  const strangers = new FakeJoinNetwork();
  strangers.transportOf("peer-1", []).onJoin(async (channel) => {
    requests.push(await channel.receive({ timeoutMs: 1000 }));
    if (response !== null) await channel.send(response);
  });
  const transport = {
    ...strangers.transportOf("peer-2", []),
    onPeer: (listener: (event: PeerEvent) => void) => {
      emitPeerEvent = listener;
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
  new PostRecoveryFence({
    transport,
    registry,
    participation,
    bootstrap: Object.assign(bootstrap, { removed }),
    backups: new FakeBackups(),
    split: { report: (split) => void splits.push(split) },
    clock,
    log: new RecordingLog(),
  }).start();
});

const reportIncarnation = async (peer: string, incarnation: number): Promise<void> => {
  emitPeerEvent({ type: "outlived", peer, incarnation });
  await clock.advance(20_000);
};
const FENCED_STEPS = [
  "stop",
  expect.stringMatching(/recovered without this host \(incarnation 4\).*uid to 2\)/),
];

test("leaves with rejoin instructions when a member reports a later incarnation", async () => {
  await reportIncarnation("peer-1", 4);
  expect(steps).toEqual(FENCED_STEPS);
  await reportIncarnation("peer-1", 4);
  expect(steps).toHaveLength(2);
});

test.each([
  ["a non-member", "peer-9", 4],
  ["a member of this incarnation", "peer-1", 3],
  ["an earlier incarnation", "peer-1", 2],
])("ignores a report from %s", async (_who, peer, incarnation) => {
  await reportIncarnation(peer, incarnation);
  expect([steps, requests]).toEqual([[], []]);
});

test("ignores a report while this host is recovering the cluster", async () => {
  bootstrap.state = { name: "running", action: "recover_cluster", attempt: 2, startedAt: AT.startedAt };
  await reportIncarnation("peer-1", 4);
  expect(steps).toEqual([]);
});

test("retries after a disk error", async () => {
  broken = new Error("EIO");
  await reportIncarnation("peer-1", 4);
  expect(steps).toEqual(["stop"]);
  broken = null;
  await clock.until(() => steps.length > 1);
  expect(steps).toEqual(["stop", ...FENCED_STEPS]);
});

test("records a split instead of leaving if a leader appears in time", async () => {
  emitPeerEvent({ type: "outlived", peer: "peer-1", incarnation: 4 });
  await clock.advance(5000);
  registry.quorum = true;
  await clock.advance(60_000);
  expect(steps).toEqual([]);
  expect(splits[0]).toEqual({ incarnation: 4, peer: "peer-1", partedAt: null });
});

test("trusts the peer's handshake if the follow-up query gets no response", async () => {
  response = null;
  await reportIncarnation("peer-1", 4);
  expect(steps).toEqual(FENCED_STEPS);
});

test("a member of a live cluster stays a member if it is isolated later", async () => {
  registry.quorum = true;
  const parting = { recovered_ms_ago: 60_000, index: 1, knows_split: true };
  response = { ...LATER, parting };
  await reportIncarnation("peer-1", 4);
  expect(splits).toEqual([{ incarnation: 4, peer: "peer-1", partedAt: 1 }]);
  expect(requests[0]).toMatchObject({ incarnation: 3, led_ms_ago: 0 });
  registry.quorum = false;
  response = null;
  await clock.advance(600_000);
  expect(steps).toEqual([]);
  const { length } = requests;
  await clock.advance(600_000);
  expect(requests).toHaveLength(length);
});
