import { expect, test } from "vitest";

import { table } from "#agent/cli/output/format-table.ts";

test("aligns columns by their width in a terminal, and escapes control characters", () => {
  const rows = [["日本語", "wide"], ["e\u0301👍", "combined"], ["\u001b[31m", "a\nb"], ["short"]];
  expect(table(["NAME", "NOTE"], rows).split("\n")).toEqual([
    "NAME        NOTE",
    "日本語      wide",
    "e\u0301👍         combined",
    String.raw`\u001b[31m  a\u000ab`,
    "short",
  ]);
});
