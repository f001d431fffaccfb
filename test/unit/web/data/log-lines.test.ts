import { expect, test } from "vitest";

import { plainOutput, withOutput, type LogLine } from "#web/data/log-lines.ts";

function logOf(...outputs: readonly (readonly [source: string, text: string])[]): string[] {
  const lines = outputs.reduce<readonly LogLine[]>(
    (all, [source, text]) => withOutput(all, source, text),
    [],
  );
  return lines.map(({ source, text }) => `${source} ${text}`);
}

test("a line that arrives in parts stays one line", () => {
  expect(logOf(["a", "one\r\ntw"], ["b", "other\n\n"], ["a", "o\nthree"])).toEqual([
    "a one",
    "b other",
    "b ",
    "a two",
    "a three",
  ]);
});

test("an instance that prints much leaves the lines of the others, and the whole log is bounded", () => {
  const flood = "request\n".repeat(5000);
  const log = logOf(["failed", "the reason\n"], ["busy", flood], ["busy", flood]);
  expect([log[0], log.length]).toEqual(["failed the reason", 201]);
  expect(logOf(...Array.from({ length: 30 }, (_, n) => [`web-${n}`, flood] as const))).toHaveLength(2000);
});

test("colours are removed, and other control characters become visible", () => {
  expect(plainOutput("\u001b[1;31mred\u001b[0m\ta\u202eb\r\n")).toBe("red\ta\\u202eb\n");
});
