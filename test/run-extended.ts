import { spawnSync } from "node:child_process";

import { AREAS } from "./selection.ts";

// `npm run test:extended [-- AREA…]` runs the tests of those areas, or all tests, with every seed and variant.

const areas = process.argv.slice(2);
const unknown = areas.find((area) => !Object.hasOwn(AREAS, area));
if (unknown !== undefined) {
  console.error(`there is no area ${unknown}; the areas are ${Object.keys(AREAS).join(", ")}`);
  process.exit(2);
}

// One after another: agents with real leases must not compete with simulations for CPU.
const STAGES = [
  ["unit", "tidy", "contract", "sim"],
  ["programs", "mesh", "engines*", "cluster", "e2e*"],
  ["netns"],
  ["systemd"],
];
const env = {
  MUSTER_NETNS: "short",
  ...process.env,
  MUSTER_TEST_EXTENDED: "1",
  MUSTER_TEST_SET: areas.join(),
};
const failed = STAGES.filter((projects) => {
  const flags = ["--passWithNoTests", "--reporter=default", ...projects.flatMap((one) => ["--project", one])];
  return (
    spawnSync("vitest", ["run", "-c", "test/vitest.config.ts", ...flags], { env, stdio: "inherit" })
      .status !== 0
  );
});
console.log(failed.length === 0 ? "All stages passed." : `Tests failed among: ${failed.flat().join(", ")}`);
process.exitCode = failed.length === 0 ? 0 : 1;
