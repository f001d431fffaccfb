import { describe } from "vitest";

import { FakeWork } from "#test/support/fake-work.ts";
import { hostWorkSuite } from "#test/suites/host-work.ts";

describe("fake host work", () =>
  hostWorkSuite(() => {
    const things = new Set<string>();
    return {
      start: () => new FakeWork(things),
      quick: { thing: "a" },
      long: { thing: "b", holds: true },
      effects: () => [...things],
    };
  }));
