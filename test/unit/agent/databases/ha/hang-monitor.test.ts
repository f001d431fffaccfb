import { expect, test } from "vitest";

import { HangMonitor } from "#agent/databases/ha/hang-monitor.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

test("detects a restart from decreased uptime and reports divergence once", async () => {
  const clock = new FakeClock();
  const uptimesS = [100, 101, 0.5, 1.5];
  let polls = 0;
  const restarts: number[] = [];
  const findings: number[] = [];
  await using monitor = new HangMonitor(
    {
      clock,
      log: new RecordingLog(),
      engine: {
        report: async () =>
          ({ uptimeS: uptimesS[polls++] ?? 2, ...(polls > 1 && { diverged: true }) }) as EngineReport,
      },
      supervisor: { activityOf: async () => null, kill: async () => {} },
      restarted: () => void restarts.push(polls),
      diverged: () => void findings.push(polls),
    },
    { workDir: "/nowhere" },
  );
  monitor.start();
  await expect.poll(() => clock.advance(1000).then(() => polls)).toBeGreaterThan(uptimesS.length);
  expect(restarts).toEqual([3]);
  expect(findings).toEqual([2]);
});
