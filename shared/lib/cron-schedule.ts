import { Cron, CronPattern } from "croner";

import { errorMessage } from "./error-message.ts";

/** A cron expression, and the IANA time zone in which it is read. */
export interface Schedule {
  readonly schedule: string;
  readonly timeZone: string;
}

/** Five fields, or a name such as `@daily`. The library would also take seconds, or a single date. */
const FORM = /^(?:@[A-Za-z]+|[^\s:]+(?:\s+[^\s:]+){4})$/;

/**
 * Returns a function that gives the first occurrence after a time, or Infinity if there is none. Throws for an invalid
 * schedule.
 *
 * As in cron, a field that begins with `*` is a wildcard, whatever follows:
 * - A day must match both day fields if one is a wildcard, and otherwise either.
 * - With a wildcard as its minute or hour, a schedule follows real time. Any other time of day occurs once on a day on
 *   which daylight saving repeats it, and right after the gap on a day that skips it.
 */
export function occurrencesOf({ schedule, timeZone }: Schedule): (afterMs: number) => number {
  const [minute = "*", hour = "*", day = "*", month = "*", weekday = "*"] = schedule.trim().split(/\s+/);
  const isFixedTime = !schedule.includes("@") && !isWildcard(minute) && !isWildcard(hour);
  const cron = new Cron(isFixedTime ? `${listTimesOf(schedule)} ${day} ${month} ${weekday}` : schedule, {
    timezone: timeZone,
    mode: "5-part",
    domAndDow: isWildcard(day) || isWildcard(weekday),
    fixedTimeRule: "no-wildcard",
  });
  // oxlint-disable-next-line no-restricted-globals -- converts a given time, and reads no clock
  return (afterMs) => cron.nextRun(new Date(afterMs))?.getTime() ?? Infinity;
}

/** The library takes `?` for `*`. */
const isWildcard = (field: string): boolean => /^[*?]/.test(field);

/** Returns the first two fields as plain lists, because the library would take a range with a step for a wildcard. */
function listTimesOf(schedule: string): string {
  const { minute, hour } = new CronPattern(schedule);
  return [minute, hour]
    .map((flags) => flags.flatMap((isSet, value) => (isSet ? value : [])).join())
    .join(" ");
}

export function whyInvalidSchedule(schedule: string): string | null {
  if (!FORM.test(schedule))
    return 'must have five fields (minute, hour, day, month, weekday), as "0 3 * * *" has, or be a name such as @daily';
  try {
    return occurrencesOf({ schedule, timeZone: "UTC" })(0) === Infinity ? "names no day that exists" : null;
  } catch (error) {
    return `is no valid cron expression: ${errorMessage(error).replace(/^CronPattern: /, "")}`;
  }
}

export function whyInvalidTimeZone(timeZone: string): string | null {
  try {
    occurrencesOf({ schedule: "@daily", timeZone })(0);
    return null;
  } catch {
    return `must be a time zone such as Europe/Berlin or UTC, which ${timeZone} is not`;
  }
}
