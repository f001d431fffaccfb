// oxlint-disable-next-line no-restricted-imports -- reads the operator's files; the guard's directory is private
import { mkdir, readFile, rm } from "node:fs/promises";
import { join } from "node:path";

import { writeWhole } from "#agent/files/whole-file.ts";
import type { RedisFiles } from "#agent/ports/engines.ts";
import { EngineUnreachable, type Login } from "#agent/databases/engines/engine.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import { contentOf, type RedisFile, type RedisFileContents } from "#shared/lib/redis-files.ts";

/** What it takes to get into a Redis. */
export interface Access {
  /** Null: it asks for none, or for the one that the agent has given it. */
  readonly login: Login | null;
  /** Texts in PEM form; null: it speaks no TLS. */
  readonly tls: { readonly ca: string; readonly cert?: string; readonly key?: string } | null;
  /** What its commands are called, by their usual names; those that are not here have theirs. */
  readonly renamed: ReadonlyMap<string, string>;
}

export const OPEN: Access = { login: null, tls: null, renamed: new Map() };

/** Reads the operator's files. Rejects with EngineUnreachable that names the one that is of no use. */
async function readAccess(files: RedisFiles): Promise<Access> {
  const [login, ca, cert, key, renamed] = await Promise.all([
    read(files, "login_file"),
    read(files, "tls_ca_file"),
    read(files, "tls_cert_file"),
    read(files, "tls_key_file"),
    read(files, "renamed_commands_file"),
  ]);
  const own = cert === null || key === null ? {} : { cert: cert.pem, key: key.pem };
  return { login, tls: ca && { ca: ca.pem, ...own }, renamed: renamed ?? OPEN.renamed };
}

async function read<File extends RedisFile>(
  files: RedisFiles,
  key: File,
): Promise<RedisFileContents[File] | null> {
  const path = files[key];
  if (path === undefined) return null;
  const content = await readFile(path).then(
    (bytes) => contentOf(key, bytes),
    (error: unknown) => `cannot be read (${errorCode(error)})`,
  );
  if (typeof content === "string")
    throw new EngineUnreachable(`\`${key}\`: ${path} ${content}`, { isLasting: true });
  return content;
}

/**
 * Writes down for the guard in this folder how to get into its Redis, in files that only the agent's user reads. The guard has to do its
 * work when the agent is gone, and with it what systemd lends to the agent's service only.
 *
 * `access` has one line for each of these, NAME VALUE; the value goes from the first space to the end of the line and is not quoted:
 *
 *     host 127.0.0.1
 *     port 6379
 *     user default           only with the next one; without both, the user is `default`, and its password the one in redis.json, if any
 *     password two  words
 *     tls yes                only where it speaks TLS: then `ca.pem` is here, and `cert.pem` with `key.pem` if clients need them
 *     command:CONFIG other   for each command that has another name there
 */
async function tellAccess(
  folder: string,
  { host, port }: { readonly host: string; readonly port: number },
  { login, tls, renamed }: Access,
): Promise<void> {
  await mkdir(folder, { recursive: true, mode: 0o700 });
  const { ca, cert, key } = tls ?? {};
  for (const [name, pem] of Object.entries({ "ca.pem": ca, "cert.pem": cert, "key.pem": key })) {
    if (pem === undefined) await rm(join(folder, name), { force: true });
    else await writeNew(join(folder, name), pem);
  }
  const lines = [
    `host ${host}`,
    `port ${port}`,
    ...(login === null ? [] : [`user ${login.name}`, `password ${login.password}`]),
    ...(tls === null ? [] : ["tls yes"]),
    ...[...renamed].map(([command, other]) => `command:${command} ${other}`),
  ];
  await writeNew(join(folder, "access"), lines.map((line) => `${line}\n`).join(""));
}

async function writeNew(path: string, text: string): Promise<void> {
  const before = await readFile(path, "utf8").catch(() => null);
  if (before !== text) await writeWhole(path, text, 0o600);
}

/**
 * Reads the files for each connection, and keeps the guard in this folder informed.
 */
export function accessBy(
  files: RedisFiles,
  guardFolder: string,
  place: { readonly host: string; readonly port: number },
): () => Promise<Access> {
  let underWay: Promise<Access> | null = null;
  const look = async (): Promise<Access> => {
    const access = await readAccess(files);
    await tellAccess(guardFolder, place, access);
    return access;
  };
  return () => {
    underWay ??= look().finally(() => {
      underWay = null;
    });
    return underWay;
  };
}
