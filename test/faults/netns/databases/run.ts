import { spawnSync } from "node:child_process";
import { parseArgs } from "node:util";

// `npm run test:databases -- --seeds 100` runs 100 random seeds. `--engine postgres` selects one engine, instead of Redis
// and Tarantool. `--promise safe` selects one durability mode, and `--seed 4711` replays a seed.

const { values } = parseArgs({
  options: {
    seeds: { type: "string", default: "10" },
    seed: { type: "string" },
    engine: { type: "string" },
    promise: { type: "string" },
  },
});
const randomSeed = () => Math.floor(Math.random() * 2 ** 32);
const seeds = values.seed ?? Array.from({ length: Number(values.seeds) }, randomSeed).join(",");
const env = { ...process.env, DATABASES_SEEDS: seeds };
if (values.engine !== undefined) Object.assign(env, { DATABASES_ENGINE: values.engine });
if (values.promise !== undefined) Object.assign(env, { DATABASES_PROMISE: values.promise });
const test = ["--project", "netns", "test/faults/netns/databases.test.ts"];
const { status } = spawnSync("vitest", ["run", "-c", "test/vitest.config.ts", ...test], {
  cwd: new URL("../../../..", import.meta.url).pathname,
  env,
  stdio: "inherit",
});
process.exitCode = status ?? 1;
