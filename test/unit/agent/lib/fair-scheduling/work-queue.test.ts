import { setImmediate as turn } from "node:timers/promises";

import { expect, test } from "vitest";

import { WorkQueue } from "#agent/lib/fair-scheduling/work-queue.ts";
import { CLIENT_WORK_SLICE_MS } from "#shared/lib/limits.ts";

test("yields to the event loop after a time slice and serves addresses round-robin", async () => {
  let ran = "";
  const queue = new WorkQueue({ clock: { monotonicMs: () => (ran.length * CLIENT_WORK_SLICE_MS) / 2 } });
  for (const source of "aaaaaab") queue.run(source, () => void (ran += source));
  for (const expected of ["aa", "aaab", "aaabaa", "aaabaaa"]) {
    expect(ran).toBe(expected);
    await turn();
  }
});
