import { parseArgs } from "node:util";

import { FailoverSimulation } from "./simulation.ts";

// Runs many failover seeds without a test runner's overhead, and lists the failing ones by kind of violation.
// `--seed N` prints one run's trace.

const text = (fallback: string) => ({ type: "string", default: fallback }) as const;
const { values } = parseArgs({
  options: { from: text("1"), to: text("1000"), step: text("1"), seed: text("") },
});
const failures = new Map<string, number[]>();
let runs = 0;
Error.stackTraceLimit = values.seed === "" ? 0 : 10;

for (
  let seed = Number(values.seed || values.from);
  seed <= Number(values.seed || values.to);
  seed += Number(values.step)
) {
  using sim = new FailoverSimulation(seed);
  const [violation] = await sim.run();
  runs += 1;
  if (values.seed !== "") console.log(sim.world.trace.join("\n"));
  if (violation === undefined) continue;
  const kind = `${sim.engine}, ${sim.durability}, ${violation.split(":")[0]}`;
  failures.set(kind, [...(failures.get(kind) ?? []), seed]);
}
for (const [kind, seeds] of failures) console.log(`${kind} (${seeds.length}): ${seeds.join(" ")}`);
console.log(`${runs} seeds, ${[...failures.values()].flat().length} failed`);
process.exitCode = failures.size === 0 ? 0 : 1;
