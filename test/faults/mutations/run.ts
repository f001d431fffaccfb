import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { cp, mkdtemp, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";

import type { JsonTestResults } from "vitest/node";

import { MUTATION_GROUPS } from "./groups.ts";
import type { Mutation, MutationGroup } from "./mutation.ts";

// Applies one mutation at a time to a temporary copy of the repository, and prints the first test that fails.
// Options: --area AREA, --name TEXT (part of a mutation's name), --seeds N (per simulation). Exits with 1 unless every mutation is caught.

const ROOT = fileURLToPath(new URL("../../..", import.meta.url));
const NOT_COPIED = new Set([".git", ".muster-dev", "build", "dist", "node_modules"]);
const PROJECTS = ["unit", "tidy", "contract", "sim", "engines", "programs"];
/** A mutation can cause an endless loop, which vitest's own timeouts do not interrupt. */
const RUN_MS_MAX = 300_000;

const VERDICTS = { failed: "caught", passed: "SURVIVED", error: "ERROR" } as const;

interface Result {
  /** `error`: the run proves nothing, for example because a file did not load. */
  readonly status: keyof typeof VERDICTS;
  readonly detail: string;
}

const { values: options } = parseArgs({
  options: {
    area: { type: "string" },
    name: { type: "string", default: "" },
    seeds: { type: "string" },
  },
});

const interrupt = new AbortController();
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => interrupt.abort());

function firstLine(text = ""): string {
  return text.split("\n")[0] ?? "";
}

function classify({ testResults: files, numPassedTests }: JsonTestResults, exitCode: unknown): Result {
  // Files that --bail cancels have no results either, but carry no message.
  const unloaded = files.find((file) => file.assertionResults.length === 0 && file.message !== "");
  if (unloaded !== undefined)
    return { status: "error", detail: `${unloaded.name} did not load: ${firstLine(unloaded.message)}` };
  const failed = files.flatMap((file) => file.assertionResults).find(({ status }) => status === "failed");
  if (failed !== undefined) {
    const message = firstLine(failed.failureMessages?.[0]);
    // A mutation that uses an outdated identifier fails any test that reaches it.
    const isOutdated = /is not (?:defined|a function)/.test(message);
    return { status: isOutdated ? "error" : "failed", detail: `${failed.fullName}: ${message}` };
  }
  if (exitCode !== 0) return { status: "error", detail: "vitest failed outside any test" };
  return { status: numPassedTests > 0 ? "passed" : "error", detail: `${numPassedTests} tests passed` };
}

async function runTests(copy: string, { tests }: MutationGroup): Promise<Result> {
  const report = join(copy, "mutation-report.json");
  await rm(report, { force: true });
  interrupt.signal.throwIfAborted();
  const args = [
    join(ROOT, "node_modules/vitest/vitest.mjs"),
    "run",
    "--config=test/vitest.config.ts",
    ...PROJECTS.map((project) => `--project=${project}`),
    "--bail=1",
    // With several workers, --bail can drop the failed test from the report.
    "--maxWorkers=1",
    "--no-cache",
    "--reporter=json",
    `--outputFile=${report}`,
    ...tests,
  ];
  const child = spawn(process.execPath, args, {
    cwd: copy,
    // By default, only the tests and seeds of .ci/run count.
    env: {
      ...process.env,
      MUSTER_TEST_SET: "quick,slow,drivers",
      MUSTER_TEST_EXTENDED: "",
      SIM_SEEDS: options.seeds,
    },
    stdio: "ignore",
    // A separate process group, so that the workers can be killed with it.
    detached: true,
  });
  const timeout = AbortSignal.timeout(RUN_MS_MAX);
  try {
    await once(child, "exit", { signal: AbortSignal.any([timeout, interrupt.signal]) });
  } catch (error) {
    if (child.pid !== undefined) process.kill(-child.pid, "SIGKILL");
    if (timeout.aborted) return { status: "failed", detail: "the tests did not terminate" };
    throw error;
  }
  if (!existsSync(report)) return { status: "error", detail: "vitest wrote no report" };
  return classify(JSON.parse(await readFile(report, "utf8")) as JsonTestResults, child.exitCode);
}

async function runMutated(copy: string, group: MutationGroup, { edits }: Mutation): Promise<Result> {
  await using undo = new AsyncDisposableStack();
  for (const { file, find, put } of edits) {
    const path = join(copy, file);
    const original = await readFile(path, "utf8");
    const parts = original.split(find);
    if (parts.length !== 2)
      return { status: "error", detail: `"${find}" occurs ${parts.length - 1} times in ${file}` };
    undo.defer(() => writeFile(path, original));
    await writeFile(path, parts.join(put));
  }
  return await runTests(copy, group);
}

const groups = MUTATION_GROUPS.flatMap(({ area, mutations: all, ...rest }) => {
  const mutations = all.filter(({ name }) => name.includes(options.name));
  return area === (options.area ?? area) && mutations.length > 0 ? [{ area, mutations, ...rest }] : [];
});
if (groups.length === 0)
  throw new Error(`no mutation matches; the areas are ${MUTATION_GROUPS.map(({ area }) => area).join(", ")}`);

let caught = 0;
const copy = await mkdtemp(join(tmpdir(), "muster-mutation-"));
try {
  await cp(ROOT, copy, { recursive: true, filter: (path) => !NOT_COPIED.has(relative(ROOT, path)) });
  await symlink(join(ROOT, "node_modules"), join(copy, "node_modules"));
  for (const group of groups) {
    const { area, mutations } = group;
    const baseline = await runTests(copy, group);
    if (baseline.status !== "passed") {
      console.log(`${area}: ERROR, the unmutated tests do not pass\n    ${baseline.detail}`);
      continue;
    }
    console.log(`${area}: ${baseline.detail} unmutated`);
    for (const mutation of mutations) {
      const { status, detail } = await runMutated(copy, group, mutation);
      if (status === "failed") caught += 1;
      console.log(`  ${VERDICTS[status]}: ${mutation.name}\n    ${detail}`);
    }
  }
} finally {
  await rm(copy, { recursive: true, force: true });
}
const total = groups.flatMap(({ mutations }) => mutations).length;
console.log(`${caught} of ${total} mutations caught`);
process.exitCode = caught === total ? 0 : 1;
