import { describe, expect, test } from "vitest";

import { computeResize, type Adjustment } from "#shared/scaling-groups/resize-calculation.ts";

// The expected sizes and error messages come from a real Senlin 14.0.0.

const CLUSTER = { minSize: 0, maxSize: -1, desired: 1 };

function by(type: Adjustment["type"], number: number, minStep = 0): Adjustment {
  return { type, number, minStep };
}

describe("desired capacity after an adjustment", () => {
  test.each([
    [4, by("EXACT_CAPACITY", 2), 2],
    [4, by("CHANGE_IN_CAPACITY", 1.9), 5],
    [4, by("CHANGE_IN_CAPACITY", -1.9), 3],
    [1, by("CHANGE_IN_PERCENTAGE", 30, 2), 3],
    [3, by("CHANGE_IN_PERCENTAGE", -30), 2],
    [2, by("CHANGE_IN_PERCENTAGE", -0.1), 1],
    [10, by("CHANGE_IN_PERCENTAGE", 25), 12],
    [10, by("CHANGE_IN_PERCENTAGE", -25), 8],
    [10, by("CHANGE_IN_PERCENTAGE", -25, 4), 6],
    [4, by("CHANGE_IN_PERCENTAGE", 0, 1), 3],
    [4, by("CHANGE_IN_CAPACITY", 1, 3), 5],
  ])("%i nodes, %o: %i", (current, adjustment, desired) => {
    const spec = { adjustment, minSize: null, maxSize: null, strict: true };
    expect(computeResize({ ...CLUSTER, desired: current }, current, spec)).toMatchObject({ desired });
  });
});

describe("a non-strict resize is clamped to the size limits", () => {
  const loose = { adjustment: null, minSize: null, maxSize: null, strict: false };
  test.each([
    ["a size above the maximum", 2, { adjustment: by("EXACT_CAPACITY", 9) }, { desired: 5, maxSize: 5 }],
    ["a size below the minimum", 2, { adjustment: by("CHANGE_IN_CAPACITY", -9) }, { desired: 1 }],
    ["a higher minimum", 2, { minSize: 4 }, { desired: 4, minSize: 4 }],
    ["a lower maximum", 5, { maxSize: 3 }, { desired: 3, maxSize: 3 }],
    ["no maximum any more", 5, { maxSize: -1, adjustment: by("EXACT_CAPACITY", 9) }, { desired: 9 }],
  ])("%s", (_what, current, spec, sizes) => {
    const cluster = { minSize: 1, maxSize: 5, desired: current };
    expect(computeResize(cluster, current, { ...loose, ...spec })).toMatchObject(sizes);
  });
});

describe("a strict resize reports the first violated limit", () => {
  const strict = { adjustment: null, minSize: null, maxSize: null, strict: true };
  const exactly = (number: number) => ({ adjustment: by("EXACT_CAPACITY", number) });
  test.each([
    [
      exactly(1001),
      "The target capacity (1001) is greater than the maximum number of nodes allowed per cluster (1000).",
    ],
    [{ ...exactly(1), minSize: 3 }, "The target capacity (1) is less than the specified min_size (3)."],
    [exactly(1), "The target capacity (1) is less than the cluster's min_size (2)."],
    [{ ...exactly(5), maxSize: 3 }, "The target capacity (5) is greater than the specified max_size (3)."],
    [exactly(9), "The target capacity (9) is greater than the cluster's max_size (8)."],
    [{ minSize: 5, maxSize: 4 }, "The specified min_size (5) is greater than the specified max_size (4)."],
    [{ minSize: 9 }, "The specified min_size (9) is greater than the current max_size (8) of the cluster."],
    [
      { minSize: 5 },
      "The specified min_size (5) is greater than the current desired_capacity (4) of the cluster.",
    ],
    [
      { maxSize: 1001 },
      "The specified max_size (1001) is greater than the maximum number of nodes allowed per cluster (1000).",
    ],
    [{ maxSize: 1 }, "The specified max_size (1) is less than the current min_size (2) of the cluster."],
    [
      { maxSize: 3 },
      "The specified max_size (3) is less than the current desired_capacity (4) of the cluster.",
    ],
  ])("%o", (spec, sentence) => {
    expect(computeResize({ minSize: 2, maxSize: 8, desired: 4 }, 4, { ...strict, ...spec })).toBe(sentence);
  });
});
