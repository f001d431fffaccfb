import { existsSync } from "node:fs";
import { open, stat } from "node:fs/promises";
import { basename, dirname, join, resolve } from "node:path";

import { Option, type Command } from "commander";

import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import { listMembers } from "#agent/cli/client/members-client.ts";
import { DEFAULT_SOCKET, readSecret } from "#agent/cli/command/connection-options.ts";
import type { AllowImages } from "#agent/cli/images/allow-images.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { S3_DEFAULTS, type RecoveryStore } from "#shared/contract/bootstrap.ts";
import { parseBackupKeys } from "#shared/lib/backup-encryption-keys.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { shellQuote } from "#shared/lib/human-readable-format.ts";
import { parseS3Credentials } from "#shared/lib/s3-credentials.ts";

import { createToken } from "./join-tokens.ts";

// The options and follow-up steps of `muster recover` from a backup store, and of the joins after it.

/** The directory through which root hands files to the packaged agent. */
const KEY_DIRECTORY = "/etc/muster";
/** A longer list of join commands would not be useful. */
const JOINS_MAX = 20;

const KEY_FILES = [
  {
    option: "s3KeyFile",
    flag: "--s3-key-file",
    field: "s3_key",
    setting: "database.backup_s3_key_file",
    name: "s3.key",
    parse: parseS3Credentials,
  },
  {
    option: "backupKeyFile",
    flag: "--backup-key-file",
    field: "encryption_key",
    setting: "database.backup_encryption_key_file",
    name: "backup.key",
    parse: parseBackupKeys,
  },
] as const;

export interface StoreOptions {
  readonly s3KeyFile?: string;
  readonly backupKeyFile?: string;
  readonly s3Endpoint?: string;
  readonly s3Bucket?: string;
  readonly s3Prefix?: string;
  readonly s3Region?: string;
  readonly s3Address?: "path" | "host";
  readonly backupPath?: string;
  readonly backup?: string;
}

export function withKeyFileOptions(command: Command): Command {
  return command
    .option("--s3-key-file <file>", "file with the bucket's ACCESS_KEY:SECRET_KEY; - reads from stdin")
    .option("--backup-key-file <file>", "file with the key of encrypted backups; - reads from stdin");
}

export function withStoreOptions(command: Command): Command {
  return withKeyFileOptions(command)
    .option("--s3-endpoint <url>", "recover from the backups in this object store")
    .option("--s3-bucket <name>", "the bucket with the backups")
    .option("--s3-prefix <prefix>", `prefix of the backups in the bucket (default: ${S3_DEFAULTS.prefix})`)
    .option("--s3-region <region>", `region of the bucket (default: ${S3_DEFAULTS.region})`)
    .addOption(
      new Option("--s3-address <style>", "S3 addressing style (default: path)").choices(["path", "host"]),
    )
    .option("--backup-path <directory>", "recover from the backups in this directory on the agent's host")
    .option("--backup <id>", "the registry backup to take from the store (default: the newest)");
}

/** Reads the key files that the options name. Errors never quote their contents. */
export async function readKeyFiles(options: StoreOptions): Promise<RecoveryStore> {
  const keys: { s3_key?: string; encryption_key?: string } = {};
  for (const { option, field, parse } of KEY_FILES) {
    const file = options[option];
    if (file === undefined) continue;
    const text = `${await readSecret(file)}\n`;
    const parsed = parse(Buffer.from(text));
    if (typeof parsed === "string") throw new CliError(`${file === "-" ? "stdin" : file} ${parsed}`);
    keys[field] = text;
  }
  return keys;
}

/** Returns the store that the options describe, or null if they name none. */
export async function storeOf(options: StoreOptions): Promise<RecoveryStore | null> {
  const { s3Endpoint, s3Bucket, s3KeyFile, s3Prefix, s3Region, s3Address, backupPath, backup } = options;
  const required = [s3Endpoint, s3Bucket, s3KeyFile];
  const isBucket = [...required, s3Prefix, s3Region, s3Address].some((one) => one !== undefined);
  if (!isBucket && (backupPath ?? backup ?? options.backupKeyFile) === undefined) return null;
  if (backupPath === undefined ? required.includes(undefined) : isBucket)
    throw new CliError("specify either --s3-endpoint, --s3-bucket and --s3-key-file, or --backup-path");
  const location: RecoveryStore =
    backupPath === undefined
      ? {
          s3_endpoint: s3Endpoint ?? "",
          s3_bucket: s3Bucket ?? "",
          s3_prefix: s3Prefix ?? S3_DEFAULTS.prefix,
          s3_region: s3Region ?? S3_DEFAULTS.region,
          s3_address: s3Address ?? S3_DEFAULTS.address,
        }
      : { path: resolve(backupPath) };
  return { ...location, ...(await readKeyFiles(options)), ...(backup !== undefined && { backup }) };
}

/**
 * Gives a host that has entered the cluster its key files. After a recovery, also points the cluster's settings at the
 * store that it came from. A failure is only a warning, because the recovery or join has succeeded.
 */
export async function connectToStore(
  target: Target,
  store: RecoveryStore,
  options: StoreOptions,
): Promise<void> {
  try {
    const { hosts } = await callApi(target, "GET /settings/effective");
    const current = new Map(hosts[0]?.settings.map(({ key, value }) => [key, value]));
    const desired = locationSettings(store);
    const mayChange = desired.size > 0;
    for (const { option, field, setting, name } of KEY_FILES) {
      const [text, named] = [store[field], String(current.get(setting) ?? "")];
      if (text === undefined) continue;
      const isInstallable = dirname(named) === KEY_DIRECTORY && !basename(named).startsWith("allow-");
      const isInPlace = existsSync(named);
      if (target.url !== DEFAULT_SOCKET || process.getuid?.() !== 0) {
        if (!isInPlace && !mayChange)
          throw new Error("key files are installed only by root, on the host itself");
        if (!isInPlace) desired.set(setting, resolve(options[option] ?? ""));
      } else if (isInstallable) await install(named, text);
      else if (!isInPlace && !mayChange)
        throw new Error(`the setting ${setting} names no file in ${KEY_DIRECTORY}`);
      else if (!isInPlace) desired.set(setting, await install(join(KEY_DIRECTORY, name), text));
    }
    const changes = [...desired].filter(([key, value]) => value !== (current.get(key) ?? null));
    if (changes.length === 0) return;
    const body = { settings: Object.fromEntries(changes), skip_unreachable: true };
    await callApi(target, "PATCH /settings", { body });
    for (const [key, value] of changes) printError(escapeControls(`set ${key} to ${value ?? "its default"}`));
  } catch (error) {
    const advice = "check the settings database.backup_* and the key files that they name";
    printError(
      escapeControls(`warning: this host may not reach the backup store: ${errorMessage(error)}; ${advice}`),
    );
  }
}

/** The settings that select a store; none for a join. Null unsets one. */
function locationSettings(store: RecoveryStore): Map<string, string | null> {
  const s3 = ["s3_endpoint", "s3_bucket", "s3_prefix", "s3_region", "s3_address"] as const;
  if (store.path === undefined)
    return new Map(
      s3.flatMap((field) => (store[field] === undefined ? [] : [[`database.backup_${field}`, store[field]]])),
    );
  const unset = ["endpoint", "bucket", "key_file"].map(
    (name) => [`database.backup_s3_${name}`, null] as const,
  );
  return new Map([["database.backup_path", store.path], ...unset]);
}

/** Writes a file that only the agent can read, and returns its path. Never replaces other contents. */
async function install(path: string, text: string): Promise<string> {
  const exists = existsSync(path);
  if (exists && (await readSecret(path)) !== text.slice(0, -1))
    throw new Error(`${path} exists with other contents`);
  const { uid, gid } = await stat(DEFAULT_SOCKET.slice("unix:".length));
  await using file = await open(path, exists ? "r" : "wx", 0o400);
  if (!exists) await file.writeFile(text);
  await file.chown(uid, gid);
  await file.chmod(0o400);
  await file.sync();
  await using directory = await open(KEY_DIRECTORY);
  await directory.sync();
  return path;
}

/** Creates a token for each host that has to be replaced, and returns the commands that do so. */
export async function joinCommands(target: Target, options: StoreOptions & AllowImages): Promise<string[]> {
  const flags = KEY_FILES.flatMap(({ option, flag }) => {
    const file = options[option];
    return file === undefined ? [] : [flag, file === "-" ? "FILE" : shellQuote(resolve(file))];
  });
  const commands = [];
  const failed = (await listMembers(target)).filter(({ failed_since_ms }) => failed_since_ms !== null);
  for (const { uid, name } of failed.slice(0, JOINS_MAX)) {
    const { token } = await createToken(target, { note: `replaces ${name}`.slice(0, 64) });
    const words = [
      "sudo muster join --uid",
      uid,
      ...(options.allowImages ? ["--allow-images"] : []),
      ...flags,
      token,
    ];
    commands.push(words.join(" "));
  }
  return commands;
}
