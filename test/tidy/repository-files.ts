import { readdirSync, readFileSync } from "node:fs";
import { join, relative } from "node:path";

export const ROOT = new URL("../..", import.meta.url).pathname;

const SKIPPED: ReadonlySet<string> = new Set(["node_modules", ".git", ".muster-dev"]);
const GENERATED = /^package-lock\.json$|^shared\/registry\/frozen\/rules-[\d.]+\.js$/;

/** Returns the repository's files relative to its root, excluding dependencies and generated files. */
export function repositoryFiles(): readonly string[] {
  return [...walk(ROOT)].map((path) => relative(ROOT, path)).filter((path) => !GENERATED.test(path));
}

export function read(path: string): string {
  return readFileSync(join(ROOT, path), "utf8");
}

function* walk(directory: string): Generator<string> {
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    if (SKIPPED.has(entry.name)) continue;
    const path = join(directory, entry.name);
    if (entry.isDirectory()) yield* walk(path);
    else if (entry.isFile()) yield path;
  }
}
