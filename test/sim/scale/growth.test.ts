import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";

import { beforeAll, expect, test } from "vitest";

import { IS_EXTENDED } from "#test/support/extended.ts";
import { CHANGES } from "./changes.ts";

// Ten times the size may cost twelve times the work. Executed blocks of code are counted, so the machine does not matter.

const GROWTH_MAX = 12;
const [HOSTS, SIZE] = IS_EXTENDED ? [30, 100] : [6, 20];
const NAMES = Object.keys(CHANGES);

type Counts = Readonly<Record<string, number>>;

async function countOperations(hosts: number, size: number): Promise<Counts> {
  const script = join(import.meta.dirname, "count-operations.ts");
  return JSON.parse(
    (await promisify(execFile)(process.execPath, [script, `${hosts}`, `${size}`])).stdout,
  ) as Counts;
}

let [small, largeCluster, large]: [Counts, Counts, Counts] = [{}, {}, {}];
beforeAll(async () => {
  [small, largeCluster, large] = await Promise.all([
    countOperations(HOSTS, SIZE),
    countOperations(10 * HOSTS, SIZE),
    countOperations(10 * HOSTS, 10 * SIZE),
  ]);
}, 600_000);

const growthOf = (name: string, from: Counts, to: Counts): number => Number(to[name]) / Number(from[name]);

test.each(NAMES)("%s: with ten times the hosts and instances", (name) => {
  expect(growthOf(name, small, largeCluster)).toBeLessThanOrEqual(GROWTH_MAX);
});

test.each(NAMES)("%s: with ten times the change", (name) => {
  expect(growthOf(name, largeCluster, large)).toBeLessThanOrEqual(GROWTH_MAX);
});

// Carrying out a change takes rounds, each of which reads all hosts' reports. Only a plan is linear in both at once.
test.each(NAMES.filter((name) => name.startsWith("plan")))("%s: with ten times both", (name) => {
  expect(growthOf(name, small, large)).toBeLessThanOrEqual(GROWTH_MAX);
});
