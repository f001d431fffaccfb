import { accessSync, constants } from "node:fs";
import { availableParallelism } from "node:os";
import { matchesGlob, resolve } from "node:path";

import { defineConfig, type TestProjectInlineConfiguration } from "vitest/config";

import { selectTests } from "./selection.ts";
import { EXTRA_POSTGRES_VERSIONS, EXTRA_REDIS_VERSIONS } from "./support/engine-versions.ts";
import { IS_EXTENDED } from "./support/extended.ts";
import { BaseSequencer, type TestSpecification } from "vitest/node";

const SECONDS = 1000;

/** A directory with the `tarantool` to test instead of the installed one. Workers and agents inherit the path. */
const TARANTOOL = process.env["MUSTER_TEST_TARANTOOL"];
if (TARANTOOL !== undefined) {
  accessSync(resolve(TARANTOOL, "tarantool"), constants.X_OK);
  process.env["PATH"] = `${resolve(TARANTOOL)}:${process.env["PATH"]}`;
}

// Workers and child processes strip the types of each source file only once.
process.env["NODE_COMPILE_CACHE"] ??= resolve(import.meta.dirname, "../node_modules/.cache/compiled");

/** Network namespace tests need root, network tools and several minutes, so they run only with `npm run test:netns`. */
const netns = {
  test: {
    name: "netns",
    include: ["test/faults/netns/**/*.test.ts"],
    globalSetup: "test/support/fleet/bundle-setup.ts",
    testTimeout: 600 * SECONDS,
    hookTimeout: 60 * SECONDS,
    // The long set starts up to 21 agents in one test.
    maxWorkers: process.env["MUSTER_NETNS"] === "short" ? 2 : 1,
  },
};

/** Tests the Debian package on hosts with their own systemd: `npm run test:systemd`. Needs root and several minutes. */
const systemd = {
  test: {
    name: "systemd",
    include: ["test/package/systemd/**/*.test.ts"],
    globalSetup: "test/package/systemd/package-setup.ts",
    testTimeout: 900 * SECONDS,
    hookTimeout: 300 * SECONDS,
    maxWorkers: 2,
  },
};

/**
 * Options for tests that run agent processes. Timeouts are generous because many start a dozen agents in sequence,
 * possibly on a busy machine.
 */
const agents = {
  globalSetup: "test/support/fleet/bundle-setup.ts",
  setupFiles: "test/support/fleet/save-logs-on-failure.ts",
  testTimeout: 600 * SECONDS,
  hookTimeout: 300 * SECONDS,
};
/** Agent and database tests mostly wait, so four files run in parallel, after the CPU-bound tests. */
const together = { maxWorkers: 4, sequence: { groupOrder: 1 } };
/**
 * Test files that must run alone: they unmount file systems, use database leases that expire if agents start slowly, or
 * start nineteen agents.
 */
const ALONE = [
  "test/e2e/cluster/disk-full-or-frozen.test.ts",
  "test/e2e/databases/declared-replica-sets.test.ts",
  "test/e2e/databases/stalled-processes.test.ts",
  "test/e2e/cluster/partial-mesh.test.ts",
  // Sharding keeps many databases busy. With Linux's autogroup scheduling, each of them gets as much CPU as all agents
  // and tests together, because it has its own session.
  "test/e2e/databases/sharding.test.ts",
  "test/e2e/databases/sharding-failover.test.ts",
  // These tests run some fifty workloads, and fail if one of them loses its lease.
  "test/e2e/upgrade/golden-copies.test.ts",
  "test/e2e/upgrade/unchanged-objects.test.ts",
];
/**
 * Reusing a process across test files loads the source once and halves the run time. Tests must restore any global
 * state they change.
 */
const shared = { isolate: false, hookTimeout: 60 * SECONDS };
/** VM tests run in their own group, because each emulated guest uses a full core. */
const MACHINES = [
  "test/integration/engines/virtual-machines.test.ts",
  "test/e2e/instances/virtual-machines.test.ts",
  "test/e2e/instances/vm-disk-replication.test.ts",
  "test/e2e/instances/vm-backups.test.ts",
];
const CLUSTER = "test/e2e/cluster/cluster.test.ts";

const SELECTED = [...selectTests(process.env["MUSTER_TEST_SET"]?.match(/[^,]+/g) ?? [])];

/** Limits a project to the files that MUSTER_TEST_SET selects, and adds the options of all projects. */
function selected({ test }: TestProjectInlineConfiguration): TestProjectInlineConfiguration {
  return {
    test: {
      ...test,
      include: SELECTED.filter((file) => test?.include?.some((pattern) => matchesGlob(file, pattern))),
      setupFiles: ["test/support/wait-defaults.ts", test?.setupFiles ?? []].flat(),
      expect: { poll: { timeout: 30 * SECONDS } },
      // Node loads the source itself, as in production. Vite's module wrappers make simulations a third slower.
      experimental: { viteModuleRunner: false, nodeLoader: false },
    },
  };
}

/** Repeats an engine's driver tests for each additional installed version. */
function onVersions(engine: string, versions: typeof EXTRA_REDIS_VERSIONS, subjects: string) {
  return (IS_EXTENDED ? versions : []).map(({ name, directory }) => ({
    test: {
      ...together,
      name: `engines-${name}`,
      include: [`test/integration/engines/{engine-conformance,${engine}-${subjects}}.test.ts`],
      env: { PATH: `${directory}:${process.env["PATH"]}`, MUSTER_TEST_ENGINE: engine },
      testTimeout: 60 * SECONDS,
      hookTimeout: 60 * SECONDS,
    },
  }));
}

/** Small files that take minutes. Vitest starts the largest files first, so these would finish long after the others. */
const LONGEST = /\/(?:engine-conformance|postgres-failover|rolling-upgrade)\.test\.ts$/;

class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const rank = ({ moduleId }: TestSpecification): number => Number(!LONGEST.test(moduleId));
    return (await super.sort(files)).toSorted((a, b) => rank(a) - rank(b));
  }
}

export default defineConfig({
  root: new URL("..", import.meta.url).pathname,
  test: {
    maxWorkers: availableParallelism(),
    sequence: { sequencer: LongestFirst },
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
          include: ["test/integration/programs/**/*.test.ts"],
          testTimeout: 60 * SECONDS,
        },
      },
      {
        test: {
          name: "mesh",
          include: ["test/integration/mesh/**/*.test.ts"],
          testTimeout: 60 * SECONDS,
          hookTimeout: 60 * SECONDS,
          fileParallelism: false,
        },
      },
      {
        test: {
          ...together,
          name: "engines",
          include: ["test/integration/engines/**/*.test.ts"],
          exclude: MACHINES,
          testTimeout: 60 * SECONDS,
          hookTimeout: 60 * SECONDS,
        },
      },
      ...onVersions("redis", EXTRA_REDIS_VERSIONS, "{access,driver,durability,lease-guard,proxy,sizing}"),
      ...onVersions("postgres", EXTRA_POSTGRES_VERSIONS, "{access,failover,options,storage,transfer}"),
      { test: { ...agents, name: "cluster", include: [CLUSTER] } },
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
    ].map(selected),
  },
});
