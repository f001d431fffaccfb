import { expect, test } from "vitest";

import { ClockWatch } from "#agent/membership/clock-watch.ts";
import { RecordingLog } from "#test/support/recording-log.ts";

const WHO = { peer: "b", member: "host b" };

test.each([
  ["within half the round trip", { offsetMs: 800, rttMs: 1600 }, false],
  ["less than the limit beyond it", { offsetMs: -800, rttMs: 1102 }, false],
  ["beyond it by the limit", { offsetMs: -800, rttMs: 1100 }, true],
  ["far away and certain", { offsetMs: 250, rttMs: 0 }, true],
])("evaluates the clock alarm for an offset %s", (_what, measured, alarms) => {
  const log = new RecordingLog();
  const watch = new ClockWatch({ log });
  watch.look(WHO, { ...measured, samples: 8 });
  expect(watch.isAlarming("b")).toBe(alarms);
  expect(log.matching("far apart")).toHaveLength(alarms ? 1 : 0);
});

test("keeps the alarm while a long round trip makes the offset uncertain", () => {
  const watch = new ClockWatch({ log: new RecordingLog() });
  watch.look(WHO, { offsetMs: 400, rttMs: 2, samples: 8 });
  watch.look(WHO, { offsetMs: 400, rttMs: 2000, samples: 8 });
  expect(watch.isAlarming("b")).toBe(true);
  watch.look(WHO, { offsetMs: 10, rttMs: 2, samples: 8 });
  expect(watch.isAlarming("b")).toBe(false);
});
