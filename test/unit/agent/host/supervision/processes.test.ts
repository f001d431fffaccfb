import { expect, test } from "vitest";

import { identify, isAlive } from "#agent/host/supervision/process-identity.ts";
import { consecutiveExits, restartDelayMs } from "#agent/host/supervision/restart-delay.ts";

test("identifies a process by PID, start time and boot ID", () => {
  const self = identify(process.pid);
  if (self === null) throw new Error("this process was not found");
  expect(isAlive(self)).toBe(true);
  expect(isAlive({ ...self, startTicks: "1" })).toBe(false);
  expect(isAlive({ ...self, bootId: "another" })).toBe(false);
  expect(isAlive({ ...self, pid: 2 ** 30 })).toBe(false);
});

test("the restart delay doubles up to a minute and resets after a minute of uptime", () => {
  let ends = 0;
  const delays = Array.from({ length: 9 }, () => {
    ends = consecutiveExits(ends, 100);
    return restartDelayMs(ends);
  });
  expect(delays).toEqual([500, 1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000]);
  expect(restartDelayMs(consecutiveExits(ends, 60_000))).toBe(500);
});
