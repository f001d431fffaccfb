import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";

// Rebuilds build/ if its sources have changed. `npm start` runs the bundle, which starts twice as fast as the sources.

const ROOT = join(import.meta.dirname, "..");
const BUILD = join(ROOT, "build");
const STAMP = join(BUILD, ".sources");

const files = ["agent", "shared", "web", "packaging"].flatMap((directory) =>
  readdirSync(join(ROOT, directory), { recursive: true, encoding: "utf8" }).map((name) =>
    join(directory, name),
  ),
);
const hash = createHash("sha256");
for (const file of [...files, "package.json", "package-lock.json"])
  hash.update(`${file} ${statSync(join(ROOT, file), { throwIfNoEntry: false })?.mtimeMs}\n`);
const sources = hash.digest("hex");

if (!existsSync(STAMP) || readFileSync(STAMP, "utf8") !== sources) {
  process.stdout.write("Bundling the sources …\n");
  const { bundle } = await import("./bundle.ts");
  await bundle(BUILD);
  writeFileSync(STAMP, sources);
}
