import { expect, test } from "vitest";

import { identify, isAlive, startTicksIn } from "#agent/host/supervision/process-identity.ts";
import { consecutiveExits, restartDelayMs } from "#agent/host/supervision/restart-delay.ts";

const stat = (name: string, state: string, threads = 1): string =>
  `4242 (${name}) ${state} 1 4242 4242 0 -1 4194304 1 2 3 4 5 6 7 8 20 0 ${threads} 0 98765 1000 200 18446744073709551615`;

test("parses the start time regardless of the process name", () => {
  expect(startTicksIn(stat("redis-server", "S"))).toBe("98765");
  expect(startTicksIn(stat("a) Z 1 (b", "R"))).toBe("98765");
});

test("treats a zombie process as exited", () => {
  expect(startTicksIn(stat("redis-server", "Z"))).toBeNull();
});

test("treats a process as running until its last thread has exited", () => {
  expect(startTicksIn(stat("redis-server", "Z", 2))).toBe("98765");
});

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
