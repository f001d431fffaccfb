import { beforeEach, describe, expect, test } from "vitest";

import type { Log } from "#agent/ports/log.ts";

export interface LogHarness {
  /** A logger with all levels enabled. */
  readonly log: Log;
  /** Returns all lines logged so far. */
  lines(): readonly { readonly level: string; readonly fields: object; readonly text: string }[];
}

/** Contract tests for implementations of agent/ports/log.ts. Formatting and redaction are not covered. */
export function logSuite(name: string, make: () => LogHarness | Promise<LogHarness>): void {
  describe(name, () => {
    let log: Log;
    let lines: LogHarness["lines"];

    beforeEach(async () => {
      const harness = await make();
      ({ log } = harness);
      lines = () => harness.lines();
    });

    test.each(["warn", "error"] as const)("writes a line at level %s synchronously", (level) => {
      log[level]({ peers: 3 }, "connected");
      expect(lines()).toMatchObject([{ level, fields: { peers: 3 }, text: "connected" }]);
    });

    test.each(["trace", "debug", "info"] as const)(
      "flushes a line at level %s before the next warning",
      (level) => {
        log[level]({ peers: 3 }, "connected");
        log.warn({}, "the end");
        expect(lines()).toMatchObject([
          { level, fields: { peers: 3 }, text: "connected" },
          { level: "warn", text: "the end" },
        ]);
      },
    );

    test("a child logger's fields apply to its descendants but not to its parent", () => {
      const child = log.child({ part: "mesh" });
      child.child({ peer: "p" }).info({ n: 1 }, "grandchild");
      child.info({ n: 2 }, "child");
      log.warn({ n: 3 }, "parent");
      expect(lines()).toMatchObject([
        { fields: { part: "mesh", peer: "p", n: 1 }, text: "grandchild" },
        { fields: { part: "mesh", n: 2 }, text: "child" },
        { fields: { n: 3 }, text: "parent" },
      ]);
      expect(lines()[1]?.fields).not.toHaveProperty("peer");
      expect(lines()[2]?.fields).not.toHaveProperty("part");
    });

    test("tolerates fields that are not JSON-serializable", () => {
      const loop: Record<string, unknown> = {};
      loop["self"] = loop;
      log.info(loop, "round");
      log.error({ err: new Error("boom"), nothing: undefined }, "broken");
      expect(lines().map(({ text }) => text)).toEqual(["round", "broken"]);
      expect(lines()[1]).toMatchObject({ fields: { err: { message: "boom" } } });
    });
  });
}
