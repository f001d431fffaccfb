import { describe, expect, test } from "vitest";

import {
  hasRecovered,
  isMember,
  stepBootstrap,
  type BootstrapAction,
  type BootstrapEvent,
  type BootstrapFailure,
  type BootstrapState,
} from "#shared/cluster/bootstrap/state-machine.ts";
import { epochMs } from "#shared/lib/time.ts";

const T0 = epochMs(1_000_000);
const T1 = epochMs(2_000_000);
const FAILURE: BootstrapFailure = { code: "access_denied", details: { message: "no" } };
const action: BootstrapAction = "join_cluster";

const idle: BootstrapState = { name: "idle" };
const initiated: BootstrapState = { name: "initiated", action, attempt: 3, startedAt: T0 };
const running: BootstrapState = { name: "running", action, attempt: 3, startedAt: T0 };
const error: BootstrapState = {
  name: "error",
  action,
  attempt: 3,
  failure: FAILURE,
  startedAt: T0,
  endedAt: T0,
};
const completed: BootstrapState = { name: "completed", action, attempt: 3, startedAt: T0, endedAt: T0 };

const requested: BootstrapEvent = { type: "requested", action: "create_cluster", at: T1 };
const begun: BootstrapEvent = { type: "begun", attempt: 3 };
const succeeded: BootstrapEvent = { type: "ended", attempt: 3, failure: null, at: T1 };
const failed: BootstrapEvent = { type: "ended", attempt: 3, failure: FAILURE, at: T1 };
const early: BootstrapEvent = { type: "ticked", attempt: 3, elapsedMs: 99, limitMs: 100 };
const late: BootstrapEvent = { type: "ticked", attempt: 3, elapsedMs: 100, limitMs: 100 };
const fresh: BootstrapEvent = { type: "restarted", incarnation: null, at: T1 };
const withIdentity: BootstrapEvent = { type: "restarted", incarnation: 1, at: T1 };
const removed: BootstrapEvent = { type: "removed", reason: "removed from the cluster", peer: "p" };

const STATES = { idle, initiated, running, error, completed };
const EVENTS = { requested, begun, succeeded, failed, early, late, fresh, withIdentity, removed };

const run = (attempt: number) => ({ type: "run", action: "create_cluster", attempt }) as const;
const forget = { type: "forget" } as const;
const abort = { type: "abort", attempt: 3 } as const;
const began = (attempt: number) =>
  ({ name: "initiated", action: "create_cluster", attempt, startedAt: T1 }) as const;
const gone = { name: "idle", reason: "removed from the cluster", retired: "p" };

interface Expected {
  readonly refused?: string;
  readonly state?: object;
  readonly effects?: readonly object[];
}

/** Expected result of each event in each state. Unlisted events must be no-ops. */
const TABLE: Record<keyof typeof STATES, Partial<Record<keyof typeof EVENTS, Expected>>> = {
  idle: {
    requested: { state: began(1), effects: [run(1)] },
    withIdentity: { state: idle, effects: [forget] },
  },
  initiated: {
    requested: { refused: "bootstrap_in_progress" },
    begun: { state: running, effects: [] },
    succeeded: { state: { ...completed, endedAt: T1 }, effects: [] },
    failed: { state: { ...error, endedAt: T1 }, effects: [] },
    late: { state: initiated, effects: [abort] },
    fresh: { state: { ...error, failure: { code: "internal_error" }, endedAt: T1 }, effects: [forget] },
    withIdentity: {
      state: { ...error, failure: { code: "internal_error" }, endedAt: T1 },
      effects: [forget],
    },
  },
  running: {
    requested: { refused: "bootstrap_in_progress" },
    succeeded: { state: { ...completed, endedAt: T1 }, effects: [] },
    failed: { state: { ...error, endedAt: T1 }, effects: [] },
    late: { state: running, effects: [abort] },
    fresh: { state: { ...error, failure: { code: "internal_error" }, endedAt: T1 }, effects: [forget] },
    withIdentity: {
      state: { ...error, failure: { code: "internal_error" }, endedAt: T1 },
      effects: [forget],
    },
  },
  error: {
    requested: { state: began(4), effects: [run(4)] },
    withIdentity: { state: error, effects: [forget] },
  },
  completed: {
    requested: { refused: "already_in_cluster" },
    fresh: { state: { ...error, failure: { code: "internal_error" }, endedAt: T1 }, effects: [] },
    removed: { state: gone, effects: [forget] },
  },
};

const CASES = Object.keys(STATES).flatMap((state) =>
  Object.keys(EVENTS).map((event) => [state as keyof typeof STATES, event as keyof typeof EVENTS] as const),
);

describe("every event in every state", () => {
  test.each(CASES)("%s: %s", (name, event) => {
    const state = STATES[name];
    const step = stepBootstrap(state, EVENTS[event]);
    const expected = TABLE[name][event];
    if (expected === undefined) expect(step).toEqual({ state, effects: [] });
    else expect(step).toMatchObject(expected);
    if ("effects" in step) {
      const expectedEffects = expected?.effects ?? [];
      expect(step.effects).toHaveLength(expectedEffects.length);
    }
  });
});

describe("ignores events from another attempt", () => {
  const others: BootstrapEvent[] = [
    { type: "begun", attempt: 2 },
    { type: "ended", attempt: 2, failure: null, at: T1 },
    { type: "ended", attempt: 4, failure: FAILURE, at: T1 },
    { type: "ticked", attempt: 2, elapsedMs: 1000, limitMs: 100 },
  ];
  test.each(others)("$type $attempt", (event) => {
    for (const state of [initiated, running])
      expect(stepBootstrap(state, event)).toEqual({ state, effects: [] });
  });
});

test("a no-op returns the same state object, so nothing is saved", () => {
  const step = stepBootstrap(running, early);
  expect("state" in step && step.state).toBe(running);
});

test("an attempt interrupted by a restart fails with that reason", () => {
  const step = stepBootstrap(running, fresh);
  expect("state" in step && step.state).toMatchObject({
    failure: {
      details: { message: expect.stringMatching(/restarted during join_cluster/) as string },
    },
  });
});

test.each([
  ["join_cluster", "connect_error"],
  ["create_cluster", "internal_error"],
] as const)("%s times out with %s", (slow, code) => {
  const step = stepBootstrap({ ...running, action: slow }, { ...late, elapsedMs: 120_000, limitMs: 120_000 });
  expect("effects" in step && step.effects).toEqual([
    {
      type: "abort",
      attempt: 3,
      failure: { code, details: { message: `${slow} did not finish within 120 s and was stopped` } },
    },
  ]);
});

describe("a member whose cluster has no leader", () => {
  const steps = [{ name: "survey", state: "failed", start: T0, end: T1 }] as const;
  const how = { action: "join_cluster", attempt: 3, startedAt: T0, endedAt: T0 } as const;
  const under = {
    action: "recover_cluster",
    attempt: 4,
    startedAt: T1,
    member: { ...how, incarnation: 2 },
  } as const;
  const recovers: BootstrapState = { name: "initiated", ...under };
  const recovering: BootstrapState = { name: "running", ...under };
  const undone = { failure: FAILURE, attempt: 4, startedAt: T1, endedAt: T1 };
  const remains: BootstrapState = { name: "completed", ...how, recovery: undone };

  const requestEvent = (
    lost: number | null,
    action: BootstrapAction = "recover_cluster",
  ): BootstrapEvent => ({
    type: "requested",
    action,
    at: T1,
    lost,
  });
  const endedEvent = (failure: BootstrapFailure | null): BootstrapEvent => ({
    type: "ended",
    attempt: 4,
    failure,
    at: T1,
    steps,
  });
  const restarted = (incarnation: number | null): BootstrapEvent => ({
    type: "restarted",
    incarnation,
    at: T1,
  });

  /** Applies one event and returns the state and effects. Throws if the event is rejected. */
  function after(state: BootstrapState, event: BootstrapEvent) {
    const step = stepBootstrap(state, event);
    if ("refused" in step) throw new Error(step.refused);
    return step;
  }

  test("may start a recovery and retains its membership record", () => {
    const effects = [{ type: "run", action: "recover_cluster", attempt: 4 }];
    expect(after(completed, requestEvent(2))).toEqual({ state: recovers, effects });
  });

  test.each([
    ["recover_cluster", null],
    ["create_cluster", 2],
    ["join_cluster", 2],
  ] as const)("rejects other requests: %s, lost: %s", (requestedAction, lost) => {
    expect(stepBootstrap(completed, requestEvent(lost, requestedAction))).toEqual({
      refused: "already_in_cluster",
    });
  });

  test.each([recovers, recovering])("rejects a second recovery while one is $name", (state) => {
    expect(stepBootstrap(state, requestEvent(2))).toEqual({ refused: "bootstrap_in_progress" });
  });

  test.each([recovers, recovering])("keeps its membership when the recovery fails while $name", (state) => {
    expect(after(state, endedEvent(FAILURE))).toEqual({
      state: { ...remains, recovery: { ...undone, steps } },
      effects: [],
    });
  });

  test("completes with recover_cluster when the recovery succeeds", () => {
    expect(after(recovering, endedEvent(null))).toEqual({
      state: {
        name: "completed",
        action: "recover_cluster",
        attempt: 4,
        startedAt: T1,
        endedAt: T1,
        steps,
      },
      effects: [],
    });
  });

  test.each([recovers, recovering])("aborts a recovery that times out while $name", (state) => {
    expect(after(state, { ...late, attempt: 4 }).effects).toMatchObject([{ type: "abort", attempt: 4 }]);
  });

  test.each([recovers, recovering])(
    "keeps its membership on a restart before the recovery is persisted, while $name",
    (state) => {
      const { state: next, effects } = after(state, restarted(2));
      expect(effects).toEqual([]);
      expect(next).toMatchObject({
        ...remains,
        recovery: { failure: { code: "internal_error" }, attempt: 4 },
      });
      expect(next).toMatchObject({
        recovery: {
          failure: { details: { message: expect.stringContaining("membership is unchanged") as string } },
        },
      });
    },
  );

  test("has recovered when the next incarnation is on the disk after a restart", () => {
    const { state: next, effects } = after(recovering, restarted(3));
    expect(effects).toEqual([]);
    expect(next).toEqual({
      name: "completed",
      action: "recover_cluster",
      attempt: 4,
      startedAt: T1,
      endedAt: T1,
    });
  });

  test.each([recovers, recovering])(
    "enters the error state without deleting data if its record is missing, while $name",
    (state) => {
      const { state: next, effects } = after(state, restarted(null));
      expect(effects).toEqual([]);
      expect(next).toMatchObject({ name: "error", attempt: 4, failure: { code: "internal_error" } });
      expect(next).not.toHaveProperty("member");
    },
  );

  test("increments the attempt number regardless of the outcome", () => {
    const again = after(remains, requestEvent(2)).state;
    expect(again).toEqual({ ...recovers, attempt: 5, member: { ...how, incarnation: 2 } });
    const failedTwice = after(again, { ...endedEvent(FAILURE), attempt: 5 } as BootstrapEvent).state;
    expect(after(failedTwice, requestEvent(2)).state).toMatchObject({ attempt: 6 });
    const gone = after(failedTwice, restarted(null)).state;
    expect(gone).toMatchObject({ name: "error", attempt: 5 });
    expect(after(gone, requestEvent(null)).state).toMatchObject({ attempt: 6 });
  });

  test("returns to idle when removed after a failed recovery", () => {
    expect(after(remains, removed)).toEqual({ state: gone, effects: [forget] });
  });

  test.each<[BootstrapEvent]>([
    [requestEvent(2)],
    [endedEvent(FAILURE)],
    [endedEvent(null)],
    [restarted(2)],
    [{ ...late, attempt: 4 }],
  ])("never deletes its data on %o", (event) => {
    for (const state of [completed, remains, recovers, recovering]) {
      const step = stepBootstrap(state, event);
      if ("effects" in step) expect(step.effects).not.toContainEqual(forget);
    }
  });

  test("remains a member throughout the recovery", () => {
    expect([completed, remains, recovers, recovering].map(isMember)).toEqual([true, true, true, true]);
    expect([idle, initiated, running, error].map(isMember)).toEqual([false, false, false, false]);
  });
});

describe("a recovery on a non-member host", () => {
  const begins: BootstrapState = { ...initiated, action: "recover_cluster" };
  const runs: BootstrapState = { ...running, action: "recover_cluster" };

  test("is never rolled back once persisted, since other hosts may have discarded their data", () => {
    expect(stepBootstrap(runs, withIdentity)).toEqual({
      state: { ...completed, action: "recover_cluster", endedAt: T1 },
      effects: [],
    });
  });

  test.each([
    ["before it began, despite a stored identity", begins, withIdentity],
    ["before it reached the disk", runs, fresh],
  ])("is rolled back %s", (_what, state, event) => {
    expect(stepBootstrap(state, event)).toMatchObject({ state: { name: "error" }, effects: [forget] });
  });

  test("hasRecovered is true only for a running recovery with a persisted incarnation", () => {
    expect(hasRecovered(runs, 1)).toBe(true);
    expect([hasRecovered(begins, 1), hasRecovered(runs, null), hasRecovered(running, 1)]).toEqual([
      false,
      false,
      false,
    ]);
  });
});

test("an attempt's steps are stored with its outcome", () => {
  const steps = [{ name: "preflight", state: "done", start: T0, end: T0 }] as const;
  for (const failure of [null, FAILURE]) {
    const step = stepBootstrap(running, { type: "ended", attempt: 3, failure, at: T1, steps });
    expect(step).toMatchObject({ state: { steps } });
  }
});
