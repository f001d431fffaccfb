import { spawnSync } from "node:child_process";
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";

import type { RunResult } from "#test/faults/histories/run-result.ts";

// `npm run results`: runs all fault-injection scenarios on real agents and writes docs/reference/results/faults.jsonl and
// faults.md. `npm run results -- --short` runs the short set. Exits with an error if a scenario fails.

const { values } = parseArgs({ options: { short: { type: "boolean" }, help: { type: "boolean" } } });
if (values.help === true) {
  console.log("npm run results [-- --short]: all faults, or the short set, on real processes; needs root");
  process.exit();
}
const short = values.short === true;
const directory = join(import.meta.dirname, "../../../docs/reference/results");
const lines = join(directory, "faults.jsonl");
const vitest = ["vitest", "run", "-c", "test/vitest.config.ts"];

rmSync(lines, { force: true });
const runs = [
  [...vitest, "--project", "netns"],
  [...vitest, "--project", "e2e", "test/e2e/cluster/linearizability.test.ts"],
].map((args) =>
  spawnSync("npx", args, {
    stdio: "inherit",
    env: { ...process.env, MUSTER_RESULTS: lines, ...(short ? { MUSTER_NETNS: "short" } : {}) },
  }),
);

const results = existsSync(lines)
  ? readFileSync(lines, "utf8")
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line) as RunResult)
  : [];
const rows = results.map(
  ({ scenario, seed, acknowledged, refused, unknown, lost, doubled, unavailable_ms, notes }) =>
    `| ${[scenario, seed ?? "–", acknowledged, refused, unknown, lost, doubled, Math.round(unavailable_ms), notes].join(" | ")} |`,
);
writeFileSync(
  join(directory, "faults.md"),
  `<!-- Written by \`npm run results\`; not to be edited. -->

# Fault injection results

Each row is one run with real agent processes, most of them in separate network namespaces. Clients write through all agents
during the fault. *Unavailable* is the longest period in which clients attempted writes but none was acknowledged.
In the notes, "host-1 in 2" means that host-1 was the leader in term 2.

| Scenario | Seed | Acknowledged | Refused | Unknown | Lost | Duplicated | Unavailable, ms | Notes |
|---|---:|---:|---:|---:|---:|---:|---:|---|
${rows.join("\n")}
`,
);
console.log(`${results.length} results in docs/reference/results/faults.md`);
process.exitCode = runs.every(({ status }) => status === 0) ? 0 : 1;
