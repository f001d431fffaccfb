// oxlint-disable-next-line no-restricted-imports -- reads the operator's files
import { readFile } from "node:fs/promises";

import type { RedisFiles } from "#agent/ports/database-engines.ts";
import { EngineUnreachable, type Login } from "#agent/databases/engines/engine-interface.ts";
import { DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import {
  parseRedisFile,
  type RedisFile,
  type RedisFileContents,
} from "#shared/lib/redis-credential-files.ts";
import type { DatabaseTls } from "#agent/lib/database-socket.ts";

export interface Access {
  /** The operator's login for Redis. Null if Redis needs none, or uses the one that the agent generated. */
  readonly login: Login | null;
  /** Null without TLS. Only the operator's own TLS has a CA here: the agent knows its own Redis by the socket's owner. */
  readonly tls: DatabaseTls | null;
  /** Maps the standard names of renamed Redis commands to their new names. */
  readonly renamed: ReadonlyMap<string, string>;
}

export const DEFAULT_ACCESS: Access = { login: null, tls: null, renamed: new Map() };

/** Reads the operator's credential files. Rejects with an `EngineUnreachable` naming any unusable file. */
export async function readAccess(files: RedisFiles): Promise<Access> {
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

/** Falls back to the login and the TLS that the agent set up. */
export function withOwnAccess(
  access: Access,
  state: { readonly password: string | null; readonly ownUser: string | null; readonly usesTls: boolean },
): Access {
  const { password, ownUser, usesTls } = state;
  const own = password === null ? null : { name: ownUser ?? DEFAULT_USER, password };
  return { ...access, login: access.login ?? own, tls: access.tls ?? (usesTls ? {} : null) };
}
