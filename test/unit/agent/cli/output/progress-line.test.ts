import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { withProgress } from "#agent/cli/output/progress-line.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Returns the lines drawn while work reports `status` and then fails after `durationMs`. */
async function linesDrawn(isTTY: boolean, status: string, durationMs: number): Promise<string[]> {
  const written: string[] = [];
  const work = withProgress(
    async (report) => {
      report(status);
      await vi.advanceTimersByTimeAsync(durationMs);
      throw new Error("failed");
    },
    { isTTY, columns: 20, write: (text) => written.push(text) },
  );
  await expect(work).rejects.toThrow("failed");
  await vi.advanceTimersByTimeAsync(durationMs);
  return written.join("").split("\r\u001B[K").slice(1);
}

test("redraws one line every second, cut to the terminal's width, and erases it at the end", async () => {
  expect(await linesDrawn(true, "copying disks to h2", 2500)).toEqual([
    "[1 s] copying disks",
    "[2 s] copying disks",
    "",
  ]);
});

test("draws nothing for quick work or into a pipe", async () => {
  expect(await linesDrawn(true, "copying", 900)).toEqual([]);
  expect(await linesDrawn(false, "copying", 2500)).toEqual([]);
});

test("escapes control characters in the status", async () => {
  const [line] = await linesDrawn(true, "\u001B[2J\n", 1500);
  expect(line).toMatch(/^[ -~]+$/);
});
