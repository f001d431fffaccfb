import { mkdtempSync, rmSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, onTestFinished, test } from "vitest";

import { renderBenchPage } from "#test/bench/markdown-report.ts";
import { readParts, Report } from "#test/bench/report.ts";
import { hasLevelledOff } from "#test/bench/soak/levelling.ts";
import { read } from "#test/tidy/repository-files.ts";

test("bench.md matches the stored benchmark results", () => {
  expect(read("docs/reference/results/bench.md")).toBe(renderBenchPage(readParts()));
});

test("rerunning a benchmark part replaces only its own section", async () => {
  const directory = mkdtempSync(join(tmpdir(), "muster-results-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const report = new Report();
  const measure = (part: string, ms: number): void => {
    report.chapter(`three ${part}`);
    report.row("1 client, p50", ms, "ms");
    report.row("1 client, p99", Number.NaN, "ms");
    report.row("lost", 0, "");
    report.write(part, "a machine", ["reads", "writes"], directory);
  };
  measure("writes", 1.23456);
  measure("reads", 5);
  measure("writes", 2);
  const page = await readFile(join(directory, "bench.md"), "utf8");
  expect(page.match(/^## .*/gm)).toEqual(["## reads", "## writes"]);
  expect(page).toContain("|  | p50, ms | p99, ms |\n|---|---:|---:|\n| 1 client | 2 | – |\n");
  expect(page).toContain("| lost | 0 |\n");
  expect(page).not.toContain("1.23");
});

test.each([
  ["constant", () => 100, true],
  ["rising for an hour", (minute: number) => 100 + Math.min(minute, 60), true],
  ["a sawtooth", (minute: number) => 100 + (minute % 10), true],
  ["constant but for a spike", (minute: number) => (minute === 119 ? 900 : 100), true],
  ["leaking slowly", (minute: number) => 100 + minute / 5, false],
])("the soak classifies a quantity that is %s", (_, valueAt, isLevel) => {
  const samples = Array.from({ length: 120 }, (_unused, minute) => valueAt(minute));
  expect(hasLevelledOff(samples, 1)).toBe(isLevel);
});
