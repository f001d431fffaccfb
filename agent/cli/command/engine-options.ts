import type { Command } from "commander";

import { CliError } from "#agent/cli/client/api-client.ts";
import { tryParseJson, isRecord } from "#shared/lib/json.ts";
import { parseLenientJson } from "#shared/lib/lenient-json.ts";

import { listOption } from "./connection-options.ts";
import { readText } from "./read-text-file.ts";
import { lastValues } from "./repeated-values.ts";

type Cfg = Readonly<Record<string, unknown>>;

const FILE_BYTES_MAX = 1024 * 1024;

export interface CfgFlags {
  readonly unset?: readonly string[];
  readonly file?: string;
}

export function withCfgOptions(command: Command): Command {
  return command
    .argument("[options...]", "engine options to set, as NAME=VALUE; omit to show the current options")
    .addOption(listOption("--unset <names>", "reset these options to their defaults"))
    .option("--file <file>", "file with a JSON object that replaces all options; - reads from stdin");
}

/** Returns a function that applies the requested changes to engine options, or null if there are none. */
export async function parseCfgChange(
  texts: readonly string[],
  { unset = [], file }: CfgFlags,
): Promise<((now: Cfg) => Cfg) | null> {
  if (texts.length === 0 && unset.length === 0 && file === undefined) return null;
  const set = lastValues(texts.map((text) => readSetting(text, "use --unset to remove an option")));
  const replacement = file === undefined ? null : await readCfg(file);
  return (now) => {
    const kept = Object.entries(replacement ?? now).filter(([name]) => !unset.includes(name));
    return { ...Object.fromEntries(kept), ...set };
  };
}

export function cfgRows(cfg: Cfg): readonly (readonly [string, string])[] {
  return Object.entries(cfg).map(([name, value]) => [
    name,
    typeof value === "string" ? value : JSON.stringify(value),
  ]);
}

/** Reads the argument of `--option`. `NAME=` yields null, which resets the option; `NAME=""` the empty string. */
export function readOptionChange(text: string): readonly [string, unknown] {
  const [name, value] = readSetting(text, "use NAME= to reset an option to its default");
  return [name, text === `${name}=` ? null : value];
}

function readSetting(text: string, hint: string): readonly [string, unknown] {
  const at = text.indexOf("=");
  if (at < 1) throw new CliError(`${text} is not of the form NAME=VALUE; ${hint}`);
  return [text.slice(0, at), parseValue(text.slice(at + 1))];
}

function parseValue(text: string): unknown {
  const value = tryParseJson(text);
  // A number that does not round-trip to the same text stays a string.
  return value === undefined || (typeof value === "number" && String(value) !== text) ? text : value;
}

async function readCfg(file: string): Promise<Cfg> {
  const source = file === "-" ? "stdin" : file;
  const saved = parseLenientJson(await readText(file, FILE_BYTES_MAX));
  if ("fault" in saved) throw new CliError(`${source}: ${saved.fault}`);
  if (isRecord(saved.value)) return saved.value;
  throw new CliError(`${source} must contain a JSON object, such as {"readahead": 32640}`);
}
