import { expect, test } from "vitest";

import {
  VCLOCK_COMPARATOR as tarantool,
  OFFSET_COMPARATOR as redis,
} from "#shared/model/replication-positions.ts";

test.each<[string, string, boolean]>([
  ['{"1":5}', '{"1":5}', true],
  ['{"1":5}', '{"1":6}', false],
  ['{"1":5,"2":1}', '{"1":5}', true],
  ['{"1":9}', '{"1":5,"2":1}', false],
  // Vclock component 0 is not replicated, so it is ignored.
  ['{"1":5}', '{"0":3,"1":5}', true],
  ["{}", "{}", true],
])("Tarantool position %s has reached %s: %s", (position, desired, has) => {
  expect(tarantool.reaches(position, desired)).toBe(has);
});

test.each<[string, string, boolean]>([
  ["abc:100", "abc:100", true],
  ["abc:99", "abc:100", false],
  ["abc:101", "abc:100", true],
  // Offsets from different replication histories are not comparable.
  ["def:500", "abc:100", false],
])("Redis position %s has reached %s: %s", (position, desired, has) => {
  expect(redis.reaches(position, desired)).toBe(has);
});

test("progress is the sum of replicated vclock components, or the Redis offset", () => {
  expect(tarantool.progress('{"0":7,"1":5,"2":1}')).toBe(6);
  expect(redis.progress("abc:100")).toBe(100);
});

test.each(["", "{}", "null", "x", "[]", "abc:", "abc:0", "abc:-5"])("%j has zero progress", (position) => {
  expect([tarantool, redis].map(({ progress }) => progress(position))).toEqual([0, 0]);
});
