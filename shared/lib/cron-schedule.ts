import { Cron } from "croner";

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
 * A fixed time of day occurs once on a day on which daylight saving repeats it, and right after the gap on a day that
 * skips it. A schedule for every hour follows real time.
 */
export function occurrencesOf({ schedule, timeZone }: Schedule): (afterMs: number) => number {
  const cron = new Cron(schedule, { timezone: timeZone, mode: "5-part" });
  // oxlint-disable-next-line no-restricted-globals -- converts a given time, and reads no clock
  return (afterMs) => cron.nextRun(new Date(afterMs))?.getTime() ?? Infinity;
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
