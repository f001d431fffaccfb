import { join, resolve } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { readIfExists } from "#agent/databases/engines/state-file.ts";
import { DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { parseConfig, type ConfigBase } from "./data-files.ts";
import { inlineIncludes } from "./config-includes.ts";
import { isVersionAtLeast } from "./parse-info.ts";
import { ensureAgentPassword } from "./apply-acl-users.ts";
import { redisPrograms } from "./binary-names.ts";
import type { RedisStateFile } from "./local-state.ts";
import { repairAppendOnlyFile } from "./aof-repair.ts";
import { AGENT_USER } from "#shared/databases/proxy-user-variants.ts";
import { passwordRule } from "./acl-user-definitions.ts";
import type { Options } from "./options.ts";

const VERSION_MS_MAX = 5000;

/** The initial config rejects writes and replicas, because an unconfigured database may be empty. */
const initialConfig = (
  version: string,
  password: string,
): string => `# Written by muster, and from now on by Redis.
min-replicas-to-write 2147483647
repl-diskless-sync-delay 0
${[DEFAULT_USER, AGENT_USER]
  .map((name) => `user ${name} on ${passwordRule(password)} ~* ${channels(version)}+@all -psync -sync\n`)
  .join("")}`;

const channels = (version: string): string => (isVersionAtLeast(version, "6.2") ? "&* " : "");

/**
 * Ensures that a managed Redis has a config file, and returns extra arguments for this start. If `appendonly` is on but
 * the file is missing, Redis would start empty and ignore any RDB dump.
 */
export async function prepareStart(
  file: string,
  workDir: string,
  localState: RedisStateFile,
  tlsOptions: Options = {},
): Promise<readonly string[]> {
  const text = await readIfExists(file);
  const overrides = { ...(await localState.read()).startOptions, ...tlsOptions };
  if (text === null) {
    const password = await ensureAgentPassword(localState, AGENT_USER);
    await writeFileAtomic(file, initialConfig(await installedVersion(), password), 0o600);
    return argumentsOf(overrides);
  }
  await recoverAgentPassword(file, text, localState);
  const options = new Map(parseConfig(text));
  const usesAof = options.get("appendonly")?.toLowerCase() === "yes";
  // If repairing the append-only file fails, Redis reports why it cannot start.
  if (usesAof) await repairAppendOnlyFile(workDir, aofLocation(options)).catch(() => {});
  return argumentsOf({
    ...(usesAof && !(await hasAppendOnlyFile(options, workDir)) && { appendonly: "no" }),
    // A TLS port that is left in the file would collide with the plaintext port.
    ...(options.has("tls-port") && options.get("port") === "0" && { "tls-port": "0" }),
    ...overrides,
  });
}

function argumentsOf(options: Options): readonly string[] {
  return Object.entries(options).flatMap(([name, value]) => [`--${name}`, value]);
}

/** Resets the agent's password in the config file if the driver's local state was lost. */
async function recoverAgentPassword(file: string, text: string, localState: RedisStateFile): Promise<void> {
  const known = (await localState.read()).password;
  const hashOf = (user: string): string | undefined =>
    new RegExp(`^user ${user} on (?!.*\\bnopass\\b).*(#[0-9a-f]{64})`, "m").exec(text)?.[1];
  const own = hashOf(AGENT_USER);
  const hash = own ?? hashOf(DEFAULT_USER);
  if (hash === undefined || (known !== null && hash === passwordRule(known))) return;
  const password = await ensureAgentPassword(localState, own === undefined ? null : AGENT_USER);
  await writeFileAtomic(file, text.replaceAll(hash, passwordRule(password)), 0o600);
}

/** Removes `replicaof` from a stopped Redis's config, so its old primary cannot overwrite replaced data. */
export async function clearUpstream(
  base: ConfigBase,
  command: readonly string[],
  localState: RedisStateFile,
): Promise<void> {
  const path = configFileOf(command, base.workDir);
  const { configured: isWritten } = await localState.read();
  if (path !== null) await inlineIncludes(path, base, { isWritten, isAlone: true });
}

/** Inlines includes before a custom command starts, so that they cannot override the rewritten config. */
export async function prepareCustomStart(
  base: ConfigBase,
  command: readonly string[],
  localState: RedisStateFile,
): Promise<readonly string[]> {
  const path = configFileOf(command, base.workDir);
  const { configured: isWritten } = await localState.read();
  if (path === null || !isWritten) return [];
  await inlineIncludes(path, base, { isWritten, isAlone: false }).catch((error: unknown) => {
    // A custom Redis command's first argument may not be a config file, for example with `env`.
    if (errorCode(error) !== "ENOENT") throw error;
  });
  return [];
}

export function configFileOf([, file]: readonly string[], workDir: string): string | null {
  return file === undefined || file.startsWith("-") ? null : resolve(workDir, file);
}

function aofLocation(options: ReadonlyMap<string, string>): {
  readonly name: string;
  readonly directory: string;
} {
  const name = options.get("appendfilename") ?? "appendonly.aof";
  return { name, directory: options.get("appenddirname") ?? "appendonlydir" };
}

/** Checks both append-only layouts: a directory with a manifest (since 7.0), and the older single file. */
async function hasAppendOnlyFile(options: ReadonlyMap<string, string>, workDir: string): Promise<boolean> {
  const { name, directory } = aofLocation(options);
  const root = new WorkloadPath(workDir);
  // An operator may symlink the append-only directory to another disk. Starting Redis without it loses the data.
  if ((await root.below(directory).stat())?.isSymbolicLink() === true) return true;
  const found = await Promise.all(
    [join(directory, `${name}.manifest`), name].map((path) => root.below(path).stat()),
  );
  return found.some((file) => (file?.size ?? 0) > 0);
}

async function installedVersion(): Promise<string> {
  const { server } = await redisPrograms();
  const { stdout } = await runTool([server, "--version"], { timeout: VERSION_MS_MAX });
  return /\bv=(\d[\d.]*)/.exec(stdout)?.[1] ?? "";
}
