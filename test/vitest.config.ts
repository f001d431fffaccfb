import { availableParallelism } from "node:os";

import { defineConfig } from "vitest/config";

import { OTHER_REDISES } from "./support/other-redises.ts";

const SECONDS = 1000;

/** Needs root, the machine's network tools and minutes of time, so it runs only where it is asked for: `npm run test:netns`. */
const netns = {
  test: {
    name: "netns",
    include: ["test/netns/**/*.test.ts"],
    globalSetup: "test/support/installed.ts",
    testTimeout: 600 * SECONDS,
    hookTimeout: 60 * SECONDS,
    fileParallelism: false,
  },
};

/** The Debian package on hosts with a systemd of their own: `npm run test:systemd`. Needs root and minutes of time, too. */
const systemd = {
  test: {
    name: "systemd",
    include: ["test/systemd/**/*.test.ts"],
    globalSetup: "test/systemd/packaged.ts",
    testTimeout: 900 * SECONDS,
    hookTimeout: 300 * SECONDS,
    fileParallelism: false,
  },
};

/** Tests with whole agents as processes. Generous: many start a dozen, one after the other, on a machine that may be busy. */
const agents = {
  globalSetup: "test/support/installed.ts",
  testTimeout: 300 * SECONDS,
  hookTimeout: 300 * SECONDS,
};
/** Whole agents and databases mostly wait, so three files share the machine, after all that need its cores. */
const together = { maxWorkers: 3, sequence: { groupOrder: 1 } };
/** These need it for themselves: file systems that are unmounted, databases whose leases run out when agents start slowly, and nineteen agents. */
const ALONE = ["disk", "engines", "neighbours"].map((name) => `test/e2e/${name}.test.ts`);
/** Files one after the other in a process, which loads the source once: half the time. What a test changes of the process, it puts back. */
const shared = { isolate: false, hookTimeout: 60 * SECONDS };
/** Emulated guests take a core each: they keep each other company. */
const MACHINES = ["engines/machines", "e2e/machines", "e2e/replicas"].map((name) => `test/${name}.test.ts`);
const CLUSTER = "test/e2e/cluster.test.ts";

/** `npm run test:all` runs all of these; `npm test`, a newcomer's, needs nothing but Node: it leaves out programs, mesh, engines and e2e, and simulates fewer seeds. */
export default defineConfig({
  root: new URL("..", import.meta.url).pathname,
  test: {
    // Left to itself, it would leave one core idle.
    maxWorkers: availableParallelism(),
    projects: [
      { test: { ...shared, name: "unit", include: ["test/unit/**/*.test.ts"], testTimeout: 90 * SECONDS } },
      {
        test: {
          ...shared,
          name: "tidy",
          include: ["test/tidy/**/*.test.ts"],
          testTimeout: 60 * SECONDS,
          hookTimeout: 120 * SECONDS,
        },
      },
      {
        test: {
          ...shared,
          name: "contract",
          include: ["test/contract/**/*.test.ts"],
          testTimeout: 90 * SECONDS,
        },
      },
      { test: { ...shared, name: "sim", include: ["test/sim/**/*.test.ts"], testTimeout: 300 * SECONDS } },
      {
        test: {
          name: "programs",
          include: ["test/programs/**/*.test.ts"],
          testTimeout: 60 * SECONDS,
        },
      },
      {
        test: {
          name: "mesh",
          include: ["test/mesh/**/*.test.ts"],
          testTimeout: 60 * SECONDS,
          hookTimeout: 60 * SECONDS,
          fileParallelism: false,
        },
      },
      {
        test: {
          ...together,
          name: "engines",
          include: ["test/engines/**/*.test.ts"],
          exclude: MACHINES,
          testTimeout: 60 * SECONDS,
          hookTimeout: 60 * SECONDS,
        },
      },
      // The driver of Redis once more, with each other version that is there.
      ...OTHER_REDISES.map(({ name, folder }) => ({
        test: {
          ...together,
          name: `engines-${name}`,
          include: ["test/engines/redis.test.ts", "test/engines/safe-redis.test.ts"],
          env: { PATH: `${folder}:${process.env["PATH"]}` },
          testTimeout: 60 * SECONDS,
          hookTimeout: 60 * SECONDS,
        },
      })),
      { test: { ...agents, name: "cluster", include: [CLUSTER], fileParallelism: false } },
      {
        test: {
          ...agents,
          ...together,
          name: "e2e",
          include: ["test/e2e/**/*.test.ts"],
          exclude: [CLUSTER, ...ALONE, ...MACHINES],
        },
      },
      { test: { ...agents, name: "e2e-alone", include: ALONE, fileParallelism: false } },
      {
        test: {
          ...agents,
          name: "e2e-machines",
          include: MACHINES,
          maxWorkers: 2,
          sequence: { groupOrder: 2 },
        },
      },
      ...(process.argv.includes("netns") ? [netns] : []),
      ...(process.argv.includes("systemd") ? [systemd] : []),
    ],
  },
});
