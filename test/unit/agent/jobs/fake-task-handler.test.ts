import { describe } from "vitest";

import { FakeWork } from "#test/support/fakes/fake-task-handler.ts";
import { hostWorkSuite } from "#test/support/suites/host-task-handler.ts";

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
