import { expect, test } from "vitest";

import { HeartbeatSendTimes } from "#agent/cluster/registry/log/heartbeat-send-times.ts";
import { StatusTracker } from "#agent/cluster/registry/following/consensus-status-tracker.ts";
import { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import { ChangeListeners } from "#agent/cluster/registry/state/change-listeners.ts";
import { Freshness } from "#agent/cluster/registry/state/staleness-tracker.ts";
import { IndexWaiters } from "#agent/cluster/registry/state/applied-index-waiters.ts";
import { SessionNumber } from "#agent/cluster/registry/state/command-session-number.ts";
import type { CoreStatus } from "#shared/cluster/consensus/raft-interface.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

/** Returns the Raft status of agent `a` as leader of the given voters. */
function leaderStatus(voters: readonly string[]): CoreStatus {
  return {
    id: "a",
    role: "leader",
    term: 1,
    vote: "a",
    leader: "a",
    commit: 0,
    applied: 0,
    firstIndex: 1,
    lastIndex: 0,
    lastTerm: 0,
    config: { voters: [...voters], outgoing: [], learners: [] },
    configIndex: 0,
    transferee: null,
    progress: new Map(),
  };
}

/** Creates the status tracker of agent `a`, connected to the given peers. */
function track(status: CoreStatus, connected: readonly string[] = []) {
  const clock = new FakeClock();
  const log = new RecordingLog();
  const rounds = new HeartbeatSendTimes();
  const loop = { status, ended: false, silent: false, rounds };
  const machine = new StateMachine(
    {
      log,
      listeners: new ChangeListeners({ log }),
      waiters: new IndexWaiters({ clock }),
      onResponse: () => undefined,
      onApplied: () => undefined,
    },
    { self: "a", session: new SessionNumber(1, 0) },
  );
  const tracker = new StatusTracker({
    loop,
    machine,
    clock,
    puller: { leadership: { leader: null, term: 0 }, running: false },
    freshness: new Freshness(),
    transport: { self: "a", connected: () => [...connected] },
    isAlive: () => true,
  });
  return { clock, rounds, loop, tracker };
}

test("a leader has quorum while a majority of the current voters respond", async () => {
  const { clock, rounds, loop, tracker } = track(leaderStatus(["a", "b", "c"]));
  const seen = (): unknown[] => [tracker.status().quorum, tracker.ageMs()];

  let round = 0;
  /** Simulates a peer's response, in `term`, to a heartbeat sent `delayMs` earlier. */
  const ackHeartbeat = async (from: string, { delayMs = 0, term = 1 } = {}): Promise<void> => {
    round += 1;
    rounds.record({ term: 1, round }, clock.monotonicMs());
    await clock.advance(delayMs);
    tracker.recordMessage(
      from,
      { type: "heartbeat_answer", from, to: "a", term, round },
      clock.monotonicMs(),
    );
  };

  expect(seen()).toEqual([false, null]);
  await ackHeartbeat("b", { term: 2 });
  expect(seen()).toEqual([false, null]);
  await ackHeartbeat("b");
  expect(seen()).toEqual([true, 0]);
  loop.status = leaderStatus(["a", "c", "d"]);
  expect(seen()).toEqual([false, null]);
  await ackHeartbeat("d");
  expect(seen()).toEqual([true, 0]);
  await ackHeartbeat("d", { delayMs: 1300 }); // After a delayed response, another leader may already exist.
  expect(seen()).toEqual([true, null]);
  await clock.advance(2000);
  expect(seen()).toEqual([false, null]);
  loop.status = leaderStatus(["a"]);
  expect(seen()).toEqual([true, 0]);
});

test.each([
  { connected: ["b"], electing: [true, true] },
  { connected: [], electing: [true, false] },
])("reports electing only while links to a quorum exist or are pending: $connected", async (testCase) => {
  const status: CoreStatus = { ...leaderStatus(["a", "b", "c"]), role: "follower", leader: null };
  const { clock, loop, tracker } = track(status, testCase.connected);
  const first = tracker.status().electing;
  await clock.advance(3000);
  expect([first, tracker.status().electing]).toEqual(testCase.electing);
  loop.status = { ...status, leader: "b" };
  expect(tracker.status()).toMatchObject({ quorum: true, electing: false });
});

test.each([
  { connected: ["b"], electing: true },
  { connected: [], electing: false },
])(
  "a stalled leader reports electing only if it has links to a quorum: $connected",
  async ({ connected, electing }) => {
    const { clock, tracker } = track(leaderStatus(["a", "b", "c"]), connected);
    tracker.recordMessage(
      "b",
      { type: "heartbeat_answer", from: "b", to: "a", term: 1, round: 1 },
      clock.monotonicMs(),
    );
    await clock.advance(3000);
    expect(tracker.status()).toMatchObject({ quorum: false, electing });
  },
);
