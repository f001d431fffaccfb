import { expect, test } from "vitest";

import { SendTimeEstimator } from "#agent/cluster/registry/state/send-time-estimator.ts";

test("dates a message at its arrival while the agent is responsive", () => {
  const arrivals = new SendTimeEstimator(0);
  for (const nowMs of [1000, 2100]) {
    expect(arrivals.sentMs(nowMs)).toBe(nowMs);
    arrivals.onTimer(nowMs, 0);
  }
  arrivals.onTimer(3200, 1100);
  expect(arrivals.sentMs(3200)).toBe(3200);
});

test.each(["a message", "a beat"])(
  "backdates messages queued during a stall when %s comes first",
  (first) => {
    const arrivals = new SendTimeEstimator(0);
    arrivals.onTimer(1000, 0);
    if (first === "a beat") arrivals.onTimer(61_000, 59_900);
    expect(arrivals.sentMs(61_001)).toBe(1000);
    if (first === "a message") arrivals.onTimer(61_002, 59_900);
    expect(arrivals.sentMs(61_003)).toBe(1000);
    arrivals.onTimer(61_100, 0);
    expect(arrivals.sentMs(61_101)).toBe(61_101);
  },
);
