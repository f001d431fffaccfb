import { InvalidArgumentError, Option } from "commander";

const EXAMPLES = "such as 14:05, 'yesterday 14:05:30', '2027-01-04 14:05', 2027-01-04T13:05:00Z or '10m ago'";
const UNIT_MS: Readonly<Record<string, number>> = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const AGO = /^(\d{1,6}) ?(s|sec|second|m|min|minute|h|hour|d|day)s? ago$/;
const CLOCK =
  /^(?:(today|yesterday|\d{4}-\d\d-\d\d)[ t])?(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d{1,9}))?)? ?(z|utc|[+-]\d\d(?::?[0-5]\d)?)?$/;

export function momentOption(): Option {
  return new Option(
    "--at <time>",
    `for PostgreSQL: the moment to restore, in this machine's time zone, ${EXAMPLES} (default: the latest)`,
  ).argParser((text) => parseMoment(text, Date.now()));
}

/** Returns a time in epoch milliseconds. A time of day is today's, and a time without a zone is local. */
export function parseMoment(text: string, nowMs: number): number | "latest" {
  const words = text.trim().toLowerCase();
  if (words === "now" || words === "latest") return "latest";
  const [, count, unit = ""] = AGO.exec(words) ?? [];
  if (count === undefined) return parseClockTime(words, nowMs);
  return nowMs - Number(count) * (UNIT_MS[unit.charAt(0)] ?? 0);
}

function parseClockTime(words: string, nowMs: number): number {
  const [, day = "today", hour, minute, second = "00", fraction = "", zone] = CLOCK.exec(words) ?? [];
  if (hour === undefined) throw new InvalidArgumentError(`Expected a time ${EXAMPLES}.`);
  const offsetAt = (ms: number): number =>
    zone === undefined ? -new Date(ms).getTimezoneOffset() * 60_000 : offsetOf(zone);
  const dayMs = nowMs + offsetAt(nowMs) - (day === "yesterday" ? 86_400_000 : 0);
  const date = /^\d/.test(day) ? day : new Date(dayMs).toISOString().slice(0, 10);
  const asUtc = `${date}T${hour.padStart(2, "0")}:${minute}:${second}.${fraction.padEnd(3, "0").slice(0, 3)}Z`;
  const wallMs = Date.parse(asUtc);
  if (Number.isNaN(wallMs) || new Date(wallMs).toISOString() !== asUtc)
    throw new InvalidArgumentError("There is no such date or time.");
  // When the clocks change, a local time occurs twice or not at all.
  const offsets = new Set([-1, 1].map((days) => offsetAt(wallMs + days * 86_400_000)));
  const [atMs, other] = [...offsets]
    .map((offset) => wallMs - offset)
    .filter((ms) => ms + offsetAt(ms) === wallMs);
  if (atMs === undefined || other !== undefined)
    throw new InvalidArgumentError("The clocks were changed at that time; add an offset, such as +02:00.");
  return atMs;
}

function offsetOf(zone: string): number {
  const [, sign = "+", hours = "0", minutes = "0"] = /^([+-])(\d\d):?(\d\d)?$/.exec(zone) ?? [];
  return Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) * 60_000;
}
