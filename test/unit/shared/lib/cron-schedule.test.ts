import { expect, test } from "vitest";

import { occurrencesOf } from "#shared/lib/cron-schedule.ts";

const [MINUTE, HOUR] = [60_000, 3_600_000];
const SCHEDULES = [
  "30 2 * * *",
  "0 0 * * *",
  "15,45 1,2,23 * * *",
  "*/20 * * * *",
  "0 */2 * * *",
  "*/30 2 * * *",
];

// A new leader reads a schedule from wherever the last one stopped. Lord Howe shifts by half an hour, and Santiago at midnight.
test.each([
  ["Europe/Berlin", "2027-03-28T01:00Z"],
  ["Europe/Berlin", "2027-10-31T01:00Z"],
  ["America/New_York", "2027-11-07T06:00Z"],
  ["America/Santiago", "2027-04-04T03:00Z"],
  ["America/Santiago", "2027-09-05T04:00Z"],
  ["Australia/Lord_Howe", "2027-04-03T15:00Z"],
  ["Australia/Lord_Howe", "2027-10-02T15:30Z"],
])("when %s shifts at %s, the occurrences do not depend on where the search begins", (timeZone, shift) => {
  const [fromMs, untilMs] = [Date.parse(shift) - 3 * HOUR, Date.parse(shift) + 3 * HOUR];
  for (const schedule of SCHEDULES) {
    const next = occurrencesOf({ schedule, timeZone });
    const all = [next(fromMs)];
    while (all.length < 30) all.push(next(all.at(-1) ?? 0));
    for (let ms = fromMs; ms < untilMs; ms += 5 * MINUTE)
      for (const afterMs of [ms, ms + 5 * MINUTE - 1])
        expect([schedule, afterMs, next(afterMs)]).toEqual([
          schedule,
          afterMs,
          all.find((one) => one > afterMs),
        ]);
  }
});
