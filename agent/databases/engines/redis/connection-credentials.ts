// oxlint-disable-next-line no-restricted-imports -- reads the operator's files; the guard's directory is private
import { mkdir, readFile, rm } from "node:fs/promises";
import { join } from "node:path";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { RedisFiles } from "#agent/ports/database-engines.ts";
import { EngineUnreachable, type Login } from "#agent/databases/engines/engine-interface.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import {
  parseRedisFile,
  type RedisFile,
  type RedisFileContents,
} from "#shared/lib/redis-credential-files.ts";

export interface Access {
  /** The operator's login for Redis. Null if Redis needs none, or uses the one that the agent generated. */
  readonly login: Login | null;
  /** The CA, client certificate and key for connecting to Redis, in PEM. Null without TLS. */
  readonly tls: { readonly ca: string; readonly cert?: string; readonly key?: string } | null;
  /** Maps the standard names of renamed Redis commands to their new names. */
  readonly renamed: ReadonlyMap<string, string>;
}

export const DEFAULT_ACCESS: Access = { login: null, tls: null, renamed: new Map() };

/** Reads the operator's credential files. Rejects with an `EngineUnreachable` naming any unusable file. */
async function readAccess(files: RedisFiles): Promise<Access> {
  const [login, ca, cert, key, renamed] = await Promise.all([
    read(files, "login_file"),
    read(files, "tls_ca_file"),
    read(files, "tls_cert_file"),
    read(files, "tls_key_file"),
    read(files, "renamed_commands_file"),
  ]);
  const own = cert === null || key === null ? {} : { cert: cert.pem, key: key.pem };
  return { login, tls: ca && { ca: ca.pem, ...own }, renamed: renamed ?? DEFAULT_ACCESS.renamed };
}

async function read<File extends RedisFile>(
  files: RedisFiles,
  key: File,
): Promise<RedisFileContents[File] | null> {
  const path = files[key];
  if (path === undefined) return null;
  const content = await readFile(path).then(
    (bytes) => parseRedisFile(key, bytes),
    (error: unknown) => `cannot be read (${errorCode(error)})`,
  );
  if (typeof content === "string")
    throw new EngineUnreachable(`\`${key}\`: ${path} ${content}`, { needsOperator: true });
  return content;
}

/**
 * Copies the Redis credentials into the lease watchdog's directory, readable only by the agent's user. The watchdog
 * must work after the agent has exited and its systemd credentials are gone.
 *
 * The file `access` has `NAME VALUE` lines. The value is unquoted and runs from the first space to the end of the line:
 *
 * - `host`, `port`
 * - `user`, `password`: both or neither. Default: user `default`, with the password in redis.json, if any.
 * - `tls yes`: only with TLS. `ca.pem` then exists, and `cert.pem` and `key.pem` if clients need them.
 * - `command:CONFIG other`: one line per renamed command.
 */
async function writeWatchdogAccess(
  directory: string,
  { host, port }: { readonly host: string; readonly port: number },
  { login, tls, renamed }: Access,
): Promise<void> {
  await mkdir(directory, { recursive: true, mode: 0o700 });
  const { ca, cert, key } = tls ?? {};
  for (const [name, pem] of Object.entries({ "ca.pem": ca, "cert.pem": cert, "key.pem": key })) {
    if (pem === undefined) await rm(join(directory, name), { force: true });
    else await writeIfChanged(join(directory, name), pem);
  }
  const lines = [
    `host ${host}`,
    `port ${port}`,
    ...(login === null ? [] : [`user ${login.name}`, `password ${login.password}`]),
    ...(tls === null ? [] : ["tls yes"]),
    ...[...renamed].map(([command, other]) => `command:${command} ${other}`),
  ];
  await writeIfChanged(join(directory, "access"), lines.map((line) => `${line}\n`).join(""));
}

async function writeIfChanged(path: string, text: string): Promise<void> {
  const before = await readFile(path, "utf8").catch(() => null);
  if (before !== text) await writeFileAtomic(path, text, 0o600);
}

/** Returns a function that rereads the credentials for each connection and updates the watchdog's copy. */
export function accessLoader(
  files: RedisFiles,
  watchdogDirectory: string,
  endpoint: { readonly host: string; readonly port: number },
): () => Promise<Access> {
  let pending: Promise<Access> | null = null;
  const load = async (): Promise<Access> => {
    const access = await readAccess(files);
    await writeWatchdogAccess(watchdogDirectory, endpoint, access);
    return access;
  };
  return () => {
    pending ??= load().finally(() => {
      pending = null;
    });
    return pending;
  };
}
