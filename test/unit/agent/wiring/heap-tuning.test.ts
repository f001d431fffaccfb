import { expect, test } from "vitest";

import { isCollectionDue } from "#agent/wiring/heap-tuning.ts";

const MB = 1024 * 1024;
const GROWN = { utilization: 0.01, grownBytes: 150 * MB, oldBytes: 33 * MB };

test("an idle agent collects, however much its young generation has grown", () => {
  expect(isCollectionDue(GROWN)).toBe(true);
});

test.each([
  ["it is busy", { utilization: 0.5 }],
  ["there is little to free", { grownBytes: MB }],
  ["the pause would be long", { oldBytes: 200 * MB }],
])("an agent does not collect if %s", (_, more) => {
  expect(isCollectionDue({ ...GROWN, ...more })).toBe(false);
});
