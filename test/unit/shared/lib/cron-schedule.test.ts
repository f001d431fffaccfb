import { expect, test } from "vitest";

import { occurrencesOf, whyInvalidSchedule } from "#shared/lib/cron-schedule.ts";

const [MINUTE, HOUR] = [60_000, 3_600_000];
const SCHEDULES = [
  "30 2 * * *",
  "0 0 * * *",
  "15,45 1,2,23 * * *",
  "*/20 * * * *",
  "0 */2 * * *",
  "*/30 2 * * *",
  "23 0-23/2 * * *",
];

/** Returns the occurrences from `from` and before `until`, in UTC. */
function between(schedule: string, from: string, until: string, timeZone = "UTC"): Date[] {
  const [next, found] = [occurrencesOf({ schedule, timeZone }), [] as Date[]];
  for (let ms = next(Date.parse(from) - 1); ms < Date.parse(until); ms = next(ms)) found.push(new Date(ms));
  return found;
}

const timesOf = (dates: Date[]) => dates.map((date) => date.toISOString().slice(11, 16)).join(" ");
const EVEN_HOURS = ["00", "02", "04", "06", "08", "10", "12", "14", "16", "18", "20", "22"];

// The rules and examples of crontab(5). February 2027 begins on a Monday, and has four weeks.
test.each([
  // If both day fields are restricted, either may match.
  ["30 4 1,15 * 5", "1 5 12 15 19 26"],
  ["0 3 1-7 * 0", "1 2 3 4 5 6 7 14 21 28"],
  ["0 3 1-31/10 * sun", "1 7 11 14 21 28"],
  ["0 3 10 * 0-6/7", "7 10 14 21 28"],
  ["0 3 30 2 1", "1 8 15 22"],
  // A field that begins with an asterisk is not restricted, so both must match.
  ["0 3 1-7 * */7", "7"],
  ["0 3 8-14 * */2", "9 11 13 14"],
  ["0 0 */2 * sun", "7 21"],
  ["0 0 */2 * 1-5", "1 3 5 9 11 15 17 19 23 25"],
  ["0 0 */10 * */2", "11 21"],
  ["0 0 *,10 * 1", "1 8 15 22"],
  ["15 14 1 * *", "1"],
  ["0 22 * * 1-5", "1 2 3 4 5 8 9 10 11 12 15 16 17 18 19 22 23 24 25 26"],
  // Steps count from the first value of the range.
  ["0 0 */9 * *", "1 10 19 28"],
  ["0 0 2-20/9 * *", "2 11 20"],
  ["0 0 1 */2 *", ""],
  ["0 0 1 2-12/2 *", "1"],
  ["0 0 * * 1-7/6", "1 7 8 14 15 21 22 28"],
  // Both 0 and 7 are Sunday, and the case of a name does not matter.
  ["5 4 * * 0", "7 14 21 28"],
  ["5 4 * * 7", "7 14 21 28"],
  ["5 4 * * sun", "7 14 21 28"],
  ["5 4 * * 6-7", "6 7 13 14 20 21 27 28"],
  ["5 4 * Feb SAT", "6 13 20 27"],
  ["5 4 * jan-mar mon,wed", "1 3 8 10 15 17 22 24"],
  // The month must always match.
  ["0 0 1 3 1", ""],
])("in February 2027, %s runs on the days %j", (schedule, days) => {
  const found = between(schedule, "2027-02-01", "2027-03-01").map((date) => date.getUTCDate());
  expect([whyInvalidSchedule(schedule), found.join(" ")]).toEqual([null, days]);
});

test.each([
  ["5 0 * * *", "00:05"],
  ["0 8-11 * * *", "08:00 09:00 10:00 11:00"],
  ["1,2,5,9 3 * * *", "03:01 03:02 03:05 03:09"],
  ["0 0-2,8-9 * * *", "00:00 01:00 02:00 08:00 09:00"],
  ["1-9/2 03 * * *", "03:01 03:03 03:05 03:07 03:09"],
  ["23 0-23/2 * * *", EVEN_HOURS.map((hour) => `${hour}:23`).join(" ")],
  ["23 */2 * * *", EVEN_HOURS.map((hour) => `${hour}:23`).join(" ")],
  // A step starts again in each hour and on each day.
  ["*/35 3-4 * * *", "03:00 03:35 04:00 04:35"],
  ["0 */23 * * *", "00:00 23:00"],
])("%s runs at %s", (schedule, times) => {
  expect(timesOf(between(schedule, "2027-02-01", "2027-02-02"))).toBe(times);
});

test.each([
  ["@yearly", "0 0 1 1 *"],
  ["@annually", "0 0 1 1 *"],
  ["@monthly", "0 0 1 * *"],
  ["@weekly", "0 0 * * 0"],
  ["@daily", "0 0 * * *"],
  ["@midnight", "0 0 * * *"],
  ["@hourly", "0 * * * *"],
])("%s is %s", (name, schedule) => {
  expect(between(name, "2026-12-30", "2027-02-02")).toEqual(between(schedule, "2026-12-30", "2027-02-02"));
});

test.each([
  "60 0 * * *",
  "0 24 * * *",
  "0 0 32 * *",
  "0 0 * 13 *",
  "0 0 * * 8",
  "0-9/0 0 * * *",
  "0 0 30 2 */2",
])("%s is refused", (schedule) => {
  expect(whyInvalidSchedule(schedule)).not.toBeNull();
});

// The rule of cron(8). At 01:00 UTC, Berlin's clocks go from 02:00 to 03:00 in March, and from 03:00 to 02:00 in October.
test.each([
  ["30 2 * * *", "01:00", "00:30"],
  ["30 2,14 * * *", "01:00", "00:30"],
  ["15,45 2 * * *", "01:00", "00:15 00:45"],
  ["23 0-23/2 * * *", "01:00", "00:23"],
  ["23 */2 * * *", "", "00:23 01:23"],
  ["*/30 2 * * *", "", "00:00 00:30 01:00 01:30"],
  ["@hourly", "00:00 01:00", "00:00 01:00"],
])("%s runs at %j when an hour is skipped, and at %j when one is repeated", (schedule, skipped, repeated) => {
  const on = (day: string) => timesOf(between(schedule, `${day}T00:00Z`, `${day}T02:00Z`, "Europe/Berlin"));
  expect([on("2027-03-28"), on("2027-10-31")]).toEqual([skipped, repeated]);
});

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
