import { readFileSync, statSync } from "node:fs";
import { hostname } from "node:os";
import { dirname, resolve } from "node:path";
import { parseArgs, type ParseArgsOptionsConfig } from "node:util";

import { parseLenientJson } from "#shared/lib/lenient-json.ts";
import { TextEncodingError, decodeTextFile } from "#shared/lib/decode-text.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { closestMatch } from "#shared/lib/closest-match.ts";
import { isRecord } from "#shared/lib/json.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { Config, EffectiveSettings } from "./config.ts";

import { resolveConfig } from "./resolve-config.ts";
import { helpText } from "./help-text.ts";
import type { LocalSettings, RawSetting } from "./raw-settings.ts";
import { flagOf, RENAMED_SETTINGS, SETTING_KEYS, SETTINGS, variableOf, type SettingKey } from "./schema.ts";
import { TRAITS } from "./setting-traits.ts";

const DEFAULT_CONFIG_FILE = "/etc/muster/muster.json";
/** Where systemd passes secrets to the service: systemd.exec(5), `LoadCredential=`. */
const CREDENTIALS_DIRECTORY = "/run/credentials/muster.service";
const CONFIG_FILE_BYTES_MAX = 1024 * 1024;

/** The action that the command line selects. Each of `problems` names an invalid key and its source. */
export type Outcome =
  | { readonly type: "run"; readonly config: Config; readonly local: LocalSettings }
  | { readonly type: "print"; readonly text: string }
  | { readonly type: "refused"; readonly problems: readonly string[] };

/**
 * Reads the configuration: the file, then `MUSTER_*` variables, then flags; the later one wins, key by key.
 * Nothing else in the agent reads settings from the environment.
 */
export function readConfig(
  argv: readonly string[],
  env: Readonly<Record<string, string | undefined>>,
): Outcome {
  const flags = readFlags(argv);
  if (flags.action === "help") return { type: "print", text: helpText() };
  if (flags.action === "version") return { type: "print", text: SOFTWARE_VERSION };

  const variables = readVariables(env);
  const named = flags.configFile ?? variables.configFile;
  const path = named ?? DEFAULT_CONFIG_FILE;
  const host = hostname();
  const fileDirectories = [
    dirname(resolve(isPipe(path) ? DEFAULT_CONFIG_FILE : path)),
    CREDENTIALS_DIRECTORY,
  ];
  const isService = env["NOTIFY_SOCKET"] !== undefined;
  const withFile = (file: Source): ReturnType<LocalSettings["reread"]> => {
    const problems = [...file.problems, ...variables.problems, ...flags.problems];
    if (problems.length > 0) return { problems };
    const resolved = resolveConfig(
      new Map([...file.settings, ...variables.settings, ...flags.settings]),
      host,
    );
    if (isService && "config" in resolved && resolved.config.instances.isTrial)
      return { problems: ["trial: a systemd service always isolates programs; remove this setting"] };
    const reread = () => withFile(isPipe(path) ? file : readFile(path, named === null));
    return "problems" in resolved ? resolved : { resolved, hostname: host, fileDirectories, reread };
  };
  const local = withFile(readFile(path, named === null));
  if ("problems" in local) return { type: "refused", problems: local.problems };
  if (flags.action === "print-config")
    return { type: "print", text: unflatten(ownSettings(local.resolved.effective)) };
  return { type: "run", config: local.resolved.config, local };
}

/** The printed settings are a valid settings file. */
function ownSettings(effective: EffectiveSettings): EffectiveSettings {
  const keys = SETTING_KEYS.filter((key) => key in effective && TRAITS[key].isClusterOnly !== true);
  return Object.fromEntries(keys.map((key) => [key, effective[key]]));
}

/** Whether the path can be read only once, like a pipe or a terminal. */
function isPipe(path: string): boolean {
  try {
    return !statSync(path).isFile();
  } catch {
    return false;
  }
}

/** Variables that configure the `muster` CLI client. They may also be set in an agent's environment. */
const CLI_CLIENT_VARIABLES = new Set([
  "MUSTER_URL",
  "MUSTER_USER",
  "MUSTER_PASSWORD_FILE",
  "MUSTER_LOGIN_TOKEN_FILE",
  "MUSTER_CA",
]);

/** Settings and parse errors from one source: the file, the environment or flags. */
class Source {
  readonly settings = new Map<SettingKey, RawSetting>();
  readonly problems: string[] = [];
  configFile: string | null = null;
  action: "help" | "version" | "print-config" | null = null;
}

/** Maps the name of each setting, as one source spells it, to its key. */
function keysByName(spell: (key: string) => string): ReadonlyMap<string, SettingKey> {
  return new Map(SETTING_KEYS.map((key) => [spell(key), key]));
}

function readFile(path: string, optional: boolean): Source {
  const source = new Source();
  const invalid = (problem: string): Source => {
    source.problems.push(`${path}: ${problem}`);
    return source;
  };
  let text: string;
  try {
    text = decodeTextFile(readFileSync(path));
  } catch (error) {
    if (error instanceof TextEncodingError) return invalid(error.message);
    const code = errorCode(error);
    if (optional && (code === "ENOENT" || code === "ENOTDIR")) return source;
    return invalid(`cannot be read (${code})`);
  }
  if (text.length > CONFIG_FILE_BYTES_MAX) return invalid(`is larger than ${CONFIG_FILE_BYTES_MAX} bytes`);
  if (text.trim() === "") return source;
  const saved = parseLenientJson(text);
  if ("fault" in saved) return invalid(saved.fault);
  const parsed = saved.value;
  if (!isRecord(parsed)) return invalid("must contain one JSON object");
  const keys = keysByName((name) => name);
  for (const [name, value] of flatten(parsed)) {
    const key = keys.get(name);
    if (value === null || (value === "" && key !== undefined && !isList(key))) continue; // Treat a null or empty setting, as left by an unfilled template, as unset.
    const origin = `${path}: \`${name}\``;
    if (key !== undefined) {
      const typed = typeof value === "string" && !isList(key) ? fromText(key, value) : value;
      source.settings.set(key, { value: typed, origin, source: "file" });
    } else source.problems.push(`${origin} is not a known key${suggestName(name)}`);
  }
  return source;
}

function readVariables(env: Readonly<Record<string, string | undefined>>): Source {
  const source = new Source();
  const keys = keysByName(variableOf);
  for (const [variable, value] of Object.entries(env)) {
    if (!variable.startsWith("MUSTER_") || value === undefined || isServiceLink(variable, value)) continue;
    if (CLI_CLIENT_VARIABLES.has(variable)) continue;
    const key = keys.get(variable);
    if (variable === "MUSTER_CONFIG") source.configFile = value;
    else if (key !== undefined && value === "" && !isList(key)) continue;
    else if (key !== undefined)
      source.settings.set(key, { value: fromText(key, value), origin: variable, source: "environment" });
    else source.problems.push(`${variable} is not a known variable${suggestName(variable, variableOf)}`);
  }
  return source;
}

/**
 * Whether a variable was injected by a container platform for a service named muster, and so is not a setting:
 * `MUSTER_SERVICE_HOST`, `MUSTER_PORT=tcp://10.0.0.1:9443`, `MUSTER_PORT_9443_TCP_ADDR`, and Docker's links
 * `MUSTER_NAME=/web/muster` and `MUSTER_ENV_PATH`.
 */
function isServiceLink(variable: string, value: string): boolean {
  if (/^MUSTER_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_\w+)?)$/.test(variable))
    return true;
  if (/^MUSTER_(\w+_)?PORT$/.test(variable)) return /^(tcp|udp|sctp):\/\//.test(value);
  return variable.startsWith("MUSTER_ENV_") || (variable === "MUSTER_NAME" && /^\/[^/]+\/[^/]+$/.test(value));
}

function readFlags(argv: readonly string[]): Source {
  const source = new Source();
  const keys = keysByName((name) => flagOf(name).slice(2));
  const options: ParseArgsOptionsConfig = {
    config: { type: "string" },
    "print-config": { type: "boolean" },
    help: { type: "boolean", short: "h" },
    version: { type: "boolean", short: "V" },
  };
  const known = [...Object.keys(options), ...SETTING_KEYS];
  for (const flag of keys.keys()) options[flag] = { type: "string" };
  const { tokens } = parseArgs({
    args: [...argv],
    options,
    strict: false,
    allowPositionals: true,
    tokens: true,
  });
  const given = new Map<string, string[]>();
  let afterInvalidFlag = false; // The argument after an invalid flag is not a second error.
  for (const token of tokens) {
    if (token.kind === "positional" && !afterInvalidFlag) {
      source.problems.push(`${token.value}: unexpected argument; \`muster agent\` accepts only flags`);
    }
    afterInvalidFlag = false;
    if (token.kind !== "option") continue;
    const { name, value } = token;
    if (options[name] === undefined) {
      source.problems.push(
        `${token.rawName} is not a known flag${suggestName(token.rawName, flagOf, known)}`,
      );
      afterInvalidFlag = true;
    } else if (options[name].type === "boolean") {
      source.action ??= name as "help" | "version" | "print-config";
    } else if (value === undefined || (value.startsWith("--") && !token.inlineValue)) {
      source.problems.push(`--${name} needs a value`);
      afterInvalidFlag = true;
    } else {
      given.set(name, [...(given.get(name) ?? []), value]);
    }
  }
  for (const [flag, values] of given) {
    const key = keys.get(flag);
    const origin = `--${flag}`;
    if (values.length > 1 && (key === undefined || !isList(key)))
      source.problems.push(`${origin} is given twice`);
    else if (key === undefined) source.configFile = values[0] ?? null;
    else if (isList(key))
      source.settings.set(key, {
        value: values.flatMap((one) => fromText(key, one)),
        origin,
        source: "flag",
      });
    else source.settings.set(key, { value: fromText(key, values[0] ?? ""), origin, source: "flag" });
  }
  return source;
}

/** Converts a string to the setting's type. Invalid input is left unchanged for validation to reject. */
export function fromText(key: SettingKey, text: string): unknown {
  if (isList(key)) return text === "" ? [] : text.split(",").map((item) => item.trim());
  const { kind } = SETTINGS[key];
  if (kind === "json") return fromJson(text);
  if (kind === "choice") return text.normalize("NFKC").trim().toLowerCase();
  return kind === "integer" && /^\s*\d{1,15}\s*$/.test(text) ? Number(text) : text;
}

function fromJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

/** Flattens `{"log": {"level": …}}` to `log.level`. An object that is not a known section is left as a value. */
function* flatten(file: Record<string, unknown>): Generator<readonly [string, unknown]> {
  const sections = new Set(SETTING_KEYS.filter((key) => key.includes(".")).map((key) => key.split(".")[0]));
  for (const [key, value] of Object.entries(file)) {
    if (!sections.has(key) || !isRecord(value)) yield [key, value];
    else for (const [inner, innerValue] of Object.entries(value)) yield [`${key}.${inner}`, innerValue];
  }
}

/** Nests dotted keys into sections and formats them as JSON for `--print-config`. */
function unflatten(effective: EffectiveSettings): string {
  const file: Record<string, unknown> = {};
  for (const [key, value] of Object.entries(effective)) {
    const [section = key, inner] = key.split(".");
    if (inner === undefined) file[key] = value;
    else file[section] = { ...(file[section] as object | undefined), [inner]: value };
  }
  return JSON.stringify(file, null, 2);
}

function isList(key: SettingKey): boolean {
  return SETTINGS[key].kind === "list";
}

/** Returns the end of the message about an unknown name: the setting's current name, or the closest known one. */
export function suggestName(
  given: string,
  spell = (key: string) => key,
  known: readonly string[] = SETTING_KEYS,
): string {
  const [, current] = Object.entries(RENAMED_SETTINGS).find(([old]) => spell(old) === given) ?? [];
  if (current !== undefined) return `; it was renamed to ${spell(current)}`;
  const candidate = closestMatch(given, known.map(spell));
  return candidate === null ? "" : `; did you mean ${candidate}?`;
}
