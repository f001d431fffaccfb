import { expect, test } from "vitest";

import { ClockSkewMonitor } from "#agent/cluster/membership/clock-skew-monitor.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const WHO = { peer: "b", member: "host b" };

test.each([
  ["within half the round trip", { offsetMs: 800, rttMs: 1600 }, false],
  ["just below the limit plus RTT/2", { offsetMs: -800, rttMs: 1102 }, false],
  ["at the limit plus RTT/2", { offsetMs: -800, rttMs: 1100 }, true],
  ["at the limit with zero RTT", { offsetMs: 250, rttMs: 0 }, true],
])("evaluates the clock alarm for an offset %s", (_what, measured, alarms) => {
  const log = new RecordingLog();
  const monitor = new ClockSkewMonitor({ log });
  monitor.check(WHO, { ...measured, samples: 8 });
  expect(monitor.isAlarming("b", measured.offsetMs)).toBe(alarms);
  expect(log.matching("large clock skew")).toHaveLength(alarms ? 1 : 0);
});

test("keeps the alarm while a long round trip makes the offset uncertain", () => {
  const monitor = new ClockSkewMonitor({ log: new RecordingLog() });
  monitor.check(WHO, { offsetMs: 400, rttMs: 2, samples: 8 });
  monitor.check(WHO, { offsetMs: 400, rttMs: 2000, samples: 8 });
  expect(monitor.isAlarming("b", 400)).toBe(true);
  // The local clock was set since the last check.
  expect(monitor.isAlarming("b", 3)).toBe(false);
  monitor.check(WHO, { offsetMs: 10, rttMs: 2, samples: 8 });
  expect(monitor.isAlarming("b", 400)).toBe(false);
});
