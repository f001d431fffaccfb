import { expect, test } from "vitest";

import { durationMs } from "#shared/lib/duration.ts";

test.each([
  ["0s", 0],
  ["500ms", 500],
  ["90s", 90_000],
  ["30m", 1_800_000],
  ["12h", 43_200_000],
  ["7d", 604_800_000],
])("parses %s", (text, ms) => expect(durationMs(text)).toBe(ms));

test.each(["", "5", "h", "1w", "-1h", "1.5h", "1 s", "1S", "9999999999s"])("rejects %j", (text) => {
  expect(durationMs(text)).toBeNull();
});
