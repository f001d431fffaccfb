import { expect, test } from "vitest";

import { assert, InvariantBroken, unreachable } from "#shared/lib/assert.ts";

test("assert throws with the invariant's name only if the condition is false", () => {
  expect(() => assert(true, "holds")).not.toThrow();
  expect(() => assert(false, "one leader per term")).toThrow(new InvariantBroken("one leader per term"));
});

test("unreachable throws with the location and the value", () => {
  expect(() => unreachable("surprise" as never, "step")).toThrow('step: unexpected "surprise"');
});
