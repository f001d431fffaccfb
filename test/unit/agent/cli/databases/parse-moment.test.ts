import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { parseMoment } from "#agent/cli/databases/parse-moment.ts";

/** 00:30 on 2 November in Berlin, whose clocks went back an hour on 25 October. */
const NOW_MS = Date.parse("2026-11-01T23:30:00Z");

beforeAll(() => void vi.stubEnv("TZ", "Europe/Berlin"));
afterAll(() => void vi.unstubAllEnvs());

test.each([
  ["14:05", "2026-11-02T13:05:00.000Z"],
  ["0:05", "2026-11-01T23:05:00.000Z"],
  ["Yesterday 14:05:30", "2026-11-01T13:05:30.000Z"],
  ["14:05 UTC", "2026-11-01T14:05:00.000Z"],
  ["2026-07-01 14:05", "2026-07-01T12:05:00.000Z"],
  ["2026-07-01T14:05:01Z", "2026-07-01T14:05:01.000Z"],
  ["2026-07-01 14:05:01.234567+00", "2026-07-01T14:05:01.234Z"],
  ["2026-07-01 14:05 -03:30", "2026-07-01T17:35:00.000Z"],
  ["2026-10-25 02:30+02:00", "2026-10-25T00:30:00.000Z"],
  ["10m ago", "2026-11-01T23:20:00.000Z"],
  ["2 hours ago", "2026-11-01T21:30:00.000Z"],
])("%s is %s", (text, expected) => {
  expect(new Date(parseMoment(text, NOW_MS)).toISOString()).toBe(expected);
});

test("now is left to the cluster, whose clock may differ", () => {
  expect(parseMoment("now", NOW_MS)).toBe("latest");
});

test.each([
  ["2026-10-25 02:30", "clocks were changed"],
  ["2026-03-29 02:30", "clocks were changed"],
  ["2026-02-30 10:00", "no such date"],
  ["24:00", "no such date"],
  ["2026-07-01", "Expected a time"],
  ["1405", "Expected a time"],
  ["", "Expected a time"],
])("%j is refused", (text, reason) => {
  expect(() => parseMoment(text, NOW_MS)).toThrow(reason);
});
