import { Session } from "node:inspector/promises";

// Prints, as JSON, how many blocks of the product's code each change executes: `count-operations.ts HOSTS SIZE`. V8's
// coverage counts them, but only in code that is loaded later, so this needs a process of its own.

const SOURCES = ["shared", "agent"].map(
  (directory) => new URL(`../../../${directory}/`, import.meta.url).href,
);

const session = new Session();
session.connect();
await session.post("Profiler.enable");
await session.post("Profiler.startPreciseCoverage", { callCount: true, detailed: true });

/** Returns the count since the last call. */
async function takeCount(): Promise<number> {
  const { result } = await session.post("Profiler.takePreciseCoverage");
  return result
    .filter(({ url }) => SOURCES.some((source) => url.startsWith(source)))
    .flatMap(({ functions }) => functions.flatMap(({ ranges }) => ranges))
    .reduce((sum, { count }) => sum + count, 0);
}

const [hosts = 0, size = 0] = process.argv.slice(2).map(Number);
const { CHANGES, fill } = await import("./changes.ts");
const { LargeWorld } = await import("./large-world.ts");
const world = new LargeWorld(hosts);
await fill(world);
await takeCount();
const counts: Record<string, number> = {};
for (const [name, change] of Object.entries(CHANGES)) {
  await change(world, size);
  counts[name] = await takeCount();
}
console.log(JSON.stringify(counts));
