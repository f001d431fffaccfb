import { existsSync } from "node:fs";
import { resolve } from "node:path";

import { CliError } from "#agent/cli/client/api-client.ts";
import { readText } from "#agent/cli/command/read-text-file.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { checkDocument } from "#shared/contract/check-document.ts";
import { VARIABLE_RULES, type InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { EnvFileError, parseEnvFile, type EnvEntry } from "#shared/lib/env-file.ts";

const FILE_BYTES_MAX = 256 * 1024;

/** Reads a workload's `env_file` relative to a directory. A later file wins. Rejects with `CliError`. */
export async function readEnvFiles(
  given: NonNullable<InstanceSpec["env_file"]>,
  directory: string,
): Promise<Record<string, string>> {
  const variables = new Map<string, string>();
  const outer = (name: string) => (Object.hasOwn(process.env, name) ? process.env[name] : undefined);
  for (const one of [given].flat()) {
    const { path, required = true, format } = typeof one === "string" ? { path: one } : one;
    const file = resolve(directory, path);
    if (!required && !existsSync(file)) continue;
    const text = await readText(file, FILE_BYTES_MAX);
    try {
      const entries = parseEnvFile(text, { outer, earlier: variables, isRaw: format === "raw" });
      for (const entry of entries) if (isUsable(path, entry)) variables.set(entry.name, entry.value);
    } catch (error) {
      throw error instanceof EnvFileError
        ? new CliError(`line ${error.line} of ${path} ${error.message}`)
        : error;
    }
  }
  return Object.fromEntries(variables);
}

/** A file that is shared with other tools often has `PORT`, so a variable that muster sets is skipped, not refused. */
function isUsable(path: string, { name, value, line, hasGap }: EnvEntry): boolean {
  const note = (text: string): void => printError(`note: line ${line} of ${path} ${text}`);
  if (!/^[A-Za-z_]\w{0,63}$/.test(name))
    throw new EnvFileError(
      line,
      "needs a name of at most 64 letters, digits and '_' that begins with no digit",
    );
  if ("problems" in checkDocument(VARIABLE_RULES.text, value))
    throw new EnvFileError(
      line,
      "has a value with a null character, or of over 4096 characters; use a secret or `files`",
    );
  if (hasGap) note("refers to a variable that is not set; write $$ for a dollar sign, or use single quotes");
  const isFree = "value" in checkDocument(VARIABLE_RULES.name, name);
  if (!isFree) note(`is ignored, because muster sets ${name} itself`);
  return isFree;
}
