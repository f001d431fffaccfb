import { expect, test } from "vitest";

import { hasExited, parseProcStat } from "#shared/lib/proc-stat.ts";

const stat = (name: string, state: string, threads = 1): string =>
  `4242 (${name}) ${state} 11 12 13 0 -1 4194304 1 2 3 4 50 6 700 80 20 0 ${threads} 0 98765 1000 200 18446744073709551615\n`;

test.each(["redis-server", "a) Z 1 (b", "two\nlines"])("parses the fields around the name %j", (name) => {
  expect(parseProcStat(stat(name, "S", 3))).toEqual({
    pid: 4242,
    name,
    state: "S",
    parent: 11,
    group: 12,
    session: 13,
    cpuTicks: 56,
    childCpuTicks: 780,
    threads: 3,
    startTicks: 98765,
  });
});

test.each([
  ["S", 1, false],
  ["Z", 1, true],
  ["Z", 2, false],
])("a process in state %s with %i threads has exited: %s", (state, threads, expected) => {
  expect(hasExited(parseProcStat(stat("redis-server", state, threads)))).toBe(expected);
});
