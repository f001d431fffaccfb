import { expect, test } from "vitest";

import { SessionNumber } from "#agent/cluster/registry/state/command-session-number.ts";

const stateWithSession = (session: number) => ({
  sessions: new Map([["peer-1", { session, ack: 1, results: new Map() }]]),
});

test("has a random part, since a rolled-back disk repeats start counts", () => {
  const [one, other] = [0.25, 0.5].map((random) =>
    new SessionNumber(4, random).next(stateWithSession(3), "peer-1"),
  );
  expect([one, other]).toEqual([4.25 * 2 ** 20, 4.5 * 2 ** 20]);
});

test("stays constant during a run across cluster changes", () => {
  const number = new SessionNumber(4, 0.5);
  expect(number.chosen).toBeNull();
  expect(
    [stateWithSession(3), stateWithSession(4), stateWithSession(0)].map((state) =>
      number.next(state, "peer-1"),
    ),
  ).toEqual(Array(3).fill(4.5 * 2 ** 20));
  expect(number.chosen).toBe(4.5 * 2 ** 20);
});

test("exceeds the session numbers of other runs in the registry", () => {
  const number = new SessionNumber(0, 0);
  expect(number.next(stateWithSession(4), "peer-1")).toBe(5);
  expect(number.next(stateWithSession(9), "peer-1")).toBe(10);
});
