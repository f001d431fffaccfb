import { expect, test } from "vitest";

import { StateMachine, type OnResponse } from "#agent/cluster/registry/state/state-machine.ts";
import { ChangeListeners } from "#agent/cluster/registry/state/change-listeners.ts";
import { IndexWaiters } from "#agent/cluster/registry/state/applied-index-waiters.ts";
import { SessionNumber } from "#agent/cluster/registry/state/command-session-number.ts";
import { stateHash } from "#shared/registry/state-hash.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { RegistryLog } from "#test/support/registry-log.ts";

function createStateMachine(onResponse: OnResponse = () => undefined): StateMachine {
  const log = new RecordingLog();
  return new StateMachine(
    {
      log,
      listeners: new ChangeListeners({ log }),
      waiters: new IndexWaiters({ clock: new FakeClock() }),
      onResponse,
      onApplied: () => undefined,
    },
    { self: "peer-1", session: new SessionNumber(0, 0) },
  );
}

function logWithZones(count: number): RegistryLog {
  const log = new RegistryLog();
  for (let n = 1; n <= count; n += 1) log.must({ type: "zone.create", name: `z${n}` });
  return log;
}

test("skips entries already contained in the installed state", () => {
  const stateMachine = createStateMachine();
  const log = logWithZones(9);
  const early = logWithZones(5);
  for (const entry of log.entries.slice(0, 3)) stateMachine.apply(entry);
  stateMachine.replace(early.state);
  for (const entry of log.entries.slice(3)) stateMachine.apply(entry);
  expect(stateMachine.halted).toBeNull();
  expect(stateMachine.hashAt(9)).toBe(stateHash(log.state));
});

test("applies nothing in quarantine until the state is replaced", () => {
  const stateMachine = createStateMachine();
  const { entries, state } = logWithZones(3);
  stateMachine.quarantine("it differs");
  for (const entry of entries) stateMachine.apply(entry);
  expect([stateMachine.index, stateMachine.halted, stateMachine.quarantined]).toEqual([
    0,
    "it differs",
    true,
  ]);
  stateMachine.replace(state);
  expect([stateMachine.index, stateMachine.halted, stateMachine.quarantined]).toEqual([3, null, false]);
});

test("keeps state hashes for the current index and earlier checkpoints, newest first", () => {
  const stateMachine = createStateMachine();
  for (const { entries } of [logWithZones(200)]) for (const entry of entries) stateMachine.apply(entry);
  expect(stateMachine.recentHashes(8).map(({ index }) => index)).toEqual([200, 192, 128, 64]);
  expect(stateMachine.recentHashes(2).map(({ index }) => index)).toEqual([200, 192]);
  expect(stateMachine.hashAt(128)).toBe(stateHash(logWithZones(128).state));
  expect(stateMachine.hashAt(130)).toBeNull();
});

test("a result recovered from installed state has the index of its original entry", () => {
  const results: number[][] = [];
  const log = logWithZones(3);
  log.append("", "noop");
  const stateMachine = createStateMachine((seq, index) => void results.push([seq, index]));
  expect(stateMachine.session).toBe(1);
  stateMachine.replace(log.state);
  expect(results).toEqual([[3, 3]]);
});
