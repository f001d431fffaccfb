import { dirname, resolve } from "node:path";

import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import { CfgRefused } from "#agent/databases/engines/engine-interface.ts";
import { globFiles, INCLUDE_DEPTH_MAX, parseConfig, type ConfigBase } from "./data-files.ts";

// `CONFIG REWRITE` updates only the main config file, and included files apply again at each start. They can bring back
// a stale primary, or duplicate users, which prevents Redis from starting.

const REPLICAOF = "replicaof";
const USER = "user";
/** Redis config directives whose lines accumulate, and which not every version rewrites. */
const REPEATABLE_DIRECTIVES: readonly string[] = ["rename-command", "loadmodule"];

interface InlineOptions {
  /** Whether Redis has rewritten the main config file, which then overrides its includes. */
  readonly isWritten: boolean;
  /** Whether Redis must start without a primary, regardless of its config files. */
  readonly isAlone: boolean;
}

/** Inlines a config file's includes. Does nothing if there are none and no `replicaof` must be removed. */
export async function inlineIncludes(path: string, base: ConfigBase, options: InlineOptions): Promise<void> {
  const { isWritten, isAlone } = options;
  const text = await textOf(path, base);
  const lines = text.split("\n");
  const own = new Set(lines.map(directiveOf));
  const isStale = (line: string): boolean => {
    const name = directiveOf(line);
    if (name === REPLICAOF) return isWritten || isAlone;
    if (REPEATABLE_DIRECTIVES.includes(name)) return lines.includes(line);
    return isWritten && own.has(name);
  };
  let mode = await modeOf(path, base);
  const merged: string[] = [];
  for (const line of lines) {
    const files = await includedBy(line, base.workDir);
    if (files.length === 0 && !(isAlone && directiveOf(line) === REPLICAOF)) merged.push(line);
    for (const file of files) {
      // The merged Redis config file must be no more readable than any of its sources.
      mode &= await modeOf(file, base);
      merged.push(`# From ${file}:`, ...(await linesOf(file, base)).filter((one) => !isStale(one)));
    }
  }
  if (merged.length !== lines.length || merged.some((line, at) => line !== lines[at]))
    await (await base.locate(path)).write(merged.join("\n"), mode);
}

/**
 * Checks the includes of a config file that the agent does not manage. Throws `CfgRefused` if Redis could not restart
 * after a `CONFIG REWRITE`. Returns a warning for the operator, or null.
 */
export async function checkIncludes(path: string, locate: Locate): Promise<string | null> {
  const base = { workDir: dirname(path), locate };
  let warning: string | null = null;
  const text = await textOf(path, base).catch(() => "");
  for (const line of text.split("\n")) {
    for (const file of await includedBy(line, base.workDir)) {
      const names = new Set((await linesOf(file, base).catch(() => [])).map(directiveOf));
      const where = `in the included file ${file}; move those lines to ${path}`;
      if (names.has(USER))
        throw new CfgRefused("include", `Redis would fail to restart with users defined ${where}`);
      if (names.has(REPLICAOF))
        warning = `after a restart, Redis would replicate from the server set by \`replicaof\` ${where}`;
    }
  }
  return warning;
}

async function textOf(path: string, { locate }: ConfigBase): Promise<string> {
  return (await locate(path)).readText();
}

async function modeOf(path: string, { locate }: ConfigBase): Promise<number> {
  return ((await (await locate(path)).stat())?.mode ?? 0o600) % 0o1000;
}

async function linesOf(file: string, base: ConfigBase, depthMax = INCLUDE_DEPTH_MAX): Promise<string[]> {
  const lines: string[] = [];
  for (const line of (await textOf(file, base)).split("\n")) {
    const files = depthMax > 0 ? await includedBy(line, base.workDir) : [];
    if (files.length === 0) lines.push(line);
    for (const other of files) lines.push(...(await linesOf(other, base, depthMax - 1)));
  }
  return lines;
}

async function includedBy(line: string, workDir: string): Promise<readonly string[]> {
  const [[name, value] = ["", ""]] = parseConfig(line);
  if (name !== "include") return [];
  return (await globFiles(value, workDir)).map((file) => resolve(workDir, file));
}

/** Returns a config line's option name in its modern spelling. */
function directiveOf(line: string): string {
  const [[name] = [""]] = parseConfig(line);
  return name.replace("slave", "replica");
}
