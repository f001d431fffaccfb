import { type Command, InvalidArgumentError, Option } from "commander";

import { CliError, type Target } from "#agent/cli/client/api-client.ts";
import { findTrialCluster, isAgentInstalled } from "#agent/cli/dev/find-cluster.ts";
import { printError, printLine } from "#agent/cli/output/terminal-output.ts";
import { durationMs } from "#shared/lib/duration.ts";
import { isMistypedAddress } from "#shared/lib/mistyped-ip-address.ts";
import { parseSizeMib } from "#shared/lib/parse-size.ts";

import { promptPassword } from "./prompt.ts";
import { readText } from "./read-text-file.ts";

export const DEFAULT_SOCKET = "unix:/run/muster/muster.sock";
/** Size limit of a password or token file. A larger file is assumed to be the wrong one. */
const SECRET_BYTES_MAX = 64 * 1024;
const CA_BYTES_MAX = 1024 * 1024;
/** Environment variables that supply defaults for CLI flags. The agent ignores them: see agent/config/read-config-sources.ts. */
const FLAG_ENV_VARS: Readonly<Record<string, string>> = {
  url: "MUSTER_URL",
  user: "MUSTER_USER",
  passwordFile: "MUSTER_PASSWORD_FILE",
  loginTokenFile: "MUSTER_LOGIN_TOKEN_FILE",
  ca: "MUSTER_CA",
};

/** A command may ask for its target several times. */
let hasNamedTrial = false;

/** Flags common to all commands that call an agent. */
export interface ConnectionOptions {
  readonly url?: string;
  readonly user?: string;
  readonly passwordFile?: string;
  readonly loginTokenFile?: string;
  readonly ca?: string;
  readonly insecure?: true;
  /** Timeout of the whole command, in milliseconds. */
  readonly timeout?: number;
  readonly wait?: boolean;
  readonly json?: true;
  /** `dryRun` and `yes` exist only on the commands in `RISKY_COMMANDS`. */
  readonly dryRun?: true;
  readonly yes?: true;
}

const flags = (): readonly Option[] => [
  new Option(
    "--url <url>",
    `agent to connect to: https://…, http://… or unix:PATH (default: ${DEFAULT_SOCKET})`,
  ),
  new Option("--user <name>", "user name; prompts for the password on a terminal"),
  new Option("--password-file <file>", "read the password from this file (- for stdin)"),
  new Option("--login-token-file <file>", "log in with the token in this file"),
  new Option("--ca <file>", "certificate to trust: the output of `muster ca`, or the agent's certificate"),
  new Option("--timeout <time>", "stop waiting after this time, such as 30s or 5m").argParser(parseTimeout),
  new Option("--insecure", "do not verify the agent's TLS certificate"),
  new Option("--json", "print JSON"),
];

export function withConnection(command: Command): Command {
  for (const flag of flags()) {
    const variable = FLAG_ENV_VARS[flag.attributeName()];
    // Treat an empty environment variable as unset.
    if (variable !== undefined && process.env[variable] !== "") flag.env(variable);
    flag.hideHelp(); // Only `muster --help` lists the common flags.
    command.addOption(flag);
  }
  return command;
}

/** Adds a subcommand that calls an agent, and so has the connection flags. */
export function clientCommand(parent: Command, name: string, description: string): Command {
  return withConnection(parent.command(name).description(description));
}

/** Adds a subcommand that calls an agent and runs by default when none is named. */
export function defaultCommand(parent: Command, name: string, description: string): Command {
  return withConnection(parent.command(name, { isDefault: true }).description(description));
}

export function addWaitFlags(command: Command): void {
  command.option("--wait", "wait for the job to finish (default)");
  command.option("--no-wait", "return as soon as the job is submitted");
}

function parseTimeout(text: string): number {
  const ms = durationMs(/^\d+$/.test(text) ? `${text}s` : text) ?? 0;
  if (ms === 0) throw new InvalidArgumentError("Expected a duration such as 30s, 5m or 1h.");
  return ms;
}

/**
 * Accepts connection flags before the subcommand name and forwards them to the subcommand. A subcommand without these
 * flags rejects them.
 */
export function allowLeadingConnectionFlags(program: Command): void {
  for (const flag of flags()) program.addOption(flag);
  program.hook("preAction", (_program, command) => {
    for (const { long, name } of flags().map((flag) => ({ long: flag.long, name: flag.attributeName() }))) {
      const value: unknown = program.getOptionValue(name);
      if (value === undefined) continue;
      if (!command.options.some((option) => option.long === long))
        command.error(`error: unknown option '${long}'`, { code: "commander.unknownOption" });
      command.setOptionValueWithSource(name, value, "cli");
    }
  });
}

export async function targetOf(options: ConnectionOptions): Promise<Target> {
  const { url = DEFAULT_SOCKET, user, passwordFile, loginTokenFile, ca, insecure, timeout, wait } = options;
  const host = /^https?:\/\/([^/:?#]+)/i.exec(url)?.[1] ?? "";
  // URL parsing reads an octet such as 010 as octal 8, which would address a different host.
  if (isMistypedAddress(host))
    throw new CliError(`${host} is not a valid IP address; write four octets without leading zeros`);
  const credentials = await readCredentials(user, passwordFile, "--user and --password-file");
  const trial = options.url === undefined ? await trialTarget() : null;
  return {
    url,
    ...trial,
    credentials,
    ...(credentials === null &&
      loginTokenFile !== undefined && { token: await readLoginToken(loginTokenFile) }),
    insecure: insecure === true,
    ...(ca !== undefined && { ca: await readCaCertificates(ca) }),
    ...(timeout !== undefined && { deadlineMs: Date.now() + timeout }),
    ...(wait === false && { waitsForJobs: false }),
  };
}

async function trialTarget(): Promise<Target | null> {
  const found = isAgentInstalled() ? null : await findTrialCluster(process.cwd());
  if (found === null) return null;
  if (!hasNamedTrial) printError(`using the trial cluster in ${found.dir}`);
  hasNamedTrial = true;
  return found.target;
}

async function readLoginToken(file: string): Promise<string> {
  const token = (await readSecret(file)).trim();
  if (!/^[!-~]+$/.test(token)) throw new CliError(`${file} does not contain a login token`);
  return token;
}

async function readCaCertificates(file: string): Promise<string> {
  const text = await readText(file, CA_BYTES_MAX);
  if (!text.includes("-----BEGIN CERTIFICATE-----"))
    throw new CliError(`${file} does not contain a PEM certificate`);
  return text;
}

/**
 * Reads the password from `file`, or prompts for it on a terminal.
 *
 * @param flagNames The two flags, for the error message when only one is given.
 */
export async function readCredentials(
  username: string | undefined,
  file: string | undefined,
  flagNames: string,
): Promise<Target["credentials"]> {
  if (username === undefined && file === undefined) return null;
  if (username === undefined || (file === undefined && !process.stdin.isTTY))
    throw new CliError(`${flagNames} must be used together`);
  return { username, password: await (file === undefined ? promptPassword(username) : readSecret(file)) };
}

/**
 * Reads a secret from a file, or from stdin for `-`. Secrets are never passed as flags, which every user of the host
 * can see. Rejects with `CliError`.
 */
export async function readSecret(file: string): Promise<string> {
  // Strip trailing blank lines but keep spaces, which may be part of a password.
  const secret = (await readText(file, SECRET_BYTES_MAX)).replace(/\n\s*$/, "");
  if (secret === "") throw new CliError(`${file === "-" ? "standard input" : file} is empty`);
  return secret;
}

export function print(
  { json }: Pick<ConnectionOptions, "json">,
  value: unknown,
  readable: () => string,
): void {
  printLine(json === true ? JSON.stringify(value, null, 2) : readable());
}

/** Returns the action of a command that only reads a value from the agent and prints it. */
export function fetchAndPrint<T>(read: (target: Target) => Promise<T>, format: (value: T) => string) {
  return async (options: ConnectionOptions): Promise<void> => {
    const value = await read(await targetOf(options));
    print(options, value, () => format(value));
  };
}

/** Creates a list option that may be comma-separated or repeated. Values cannot contain commas. */
export function listOption(flags: string, description: string): Option {
  const read = (text: string, before: readonly string[] = []): readonly string[] => [
    ...before,
    ...splitList(text),
  ];
  return new Option(flags, `${description} (comma-separated)`).argParser(read);
}

export function splitList(text: string): readonly string[] {
  return text.split(",").flatMap((one) => one.trim() || []);
}

export function wholeNumber(low: number, high: number): (text: string) => number {
  return (given) => {
    const value = Number(given);
    if (Number.isInteger(value) && value >= low && value <= high) return value;
    throw new InvalidArgumentError(`Expected a whole number from ${low} to ${high}.`);
  };
}

export function parseVcpus(given: string): number {
  if (/^\d*\.?\d+$/.test(given.trim()) && Number(given) <= 4096) return Number(given);
  throw new InvalidArgumentError("Expected a number from 0 to 4096, such as 2 or 0.25.");
}

/** Returns a size in MiB. Throws `CliError` if the text is none. */
export function requireSize(text: string): number {
  const mib = parseSizeMib(text);
  if (mib === null) throw new CliError(`'${text}' is not a valid size; use a value such as 512M or 2G`);
  return mib;
}

/** Collects a repeatable `NAME=VALUE` option. */
export function readAssignment(
  text: string,
  before: Readonly<Record<string, string>> = {},
): Record<string, string> {
  const at = text.indexOf("=");
  if (at < 1) throw new InvalidArgumentError("Expected NAME=VALUE, such as PORT=8080.");
  return { ...before, [text.slice(0, at)]: text.slice(at + 1) };
}

export function decimalNumber(text: string): number {
  if (!/^\d{1,15}(?:\.\d{1,15})?$/.test(text))
    throw new InvalidArgumentError("Expected a number such as 2 or 0.5.");
  return Number(text);
}
