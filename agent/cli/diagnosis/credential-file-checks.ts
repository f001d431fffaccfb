import { readFile } from "node:fs/promises";
import { dirname } from "node:path";

import { hasProgram } from "#agent/host/programs/find-program.ts";
import { parseBackupKeys } from "#shared/lib/backup-encryption-keys.ts";
import { parseRedisFile, REDIS_FILES, type RedisFile } from "#shared/lib/redis-credential-files.ts";
import { parseS3Credentials } from "#shared/lib/s3-credentials.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** The name and credential file paths of an `engines` entry in the settings. */
export type EngineFiles = { readonly name?: string } & Readonly<Partial<Record<RedisFile, string>>>;

/**
 * Returns errors in the credential files that the agent uses to connect to unmanaged databases.
 *
 * @param credentialsDir A directory that only the service can access; files in it are skipped.
 */
export async function checkEngineFiles(
  engines: readonly EngineFiles[],
  credentialsDir: string,
): Promise<readonly string[]> {
  const named = engines.flatMap((engine) =>
    REDIS_FILES.flatMap((key) => {
      const path = engine[key];
      return path === undefined || dirname(path) === credentialsDir ? [] : [{ engine, key, path }];
    }),
  );
  const found = named.map(async ({ engine, key, path }) => {
    const errors = await checkFile(path, (bytes) => parseRedisFile(key, bytes));
    return errors.map((text) => `${engine.name}: \`${key}\`: ${text}`);
  });
  return (await Promise.all(found)).flat();
}

export async function checkBucketKeyFile(
  path: string | undefined,
  credentialsDir: string,
): Promise<readonly string[]> {
  if (path === undefined || dirname(path) === credentialsDir) return [];
  return (await checkFile(path, parseS3Credentials)).map((text) => `database.backup_s3_key_file: ${text}`);
}

export async function checkBackupEncryption(
  path: string | undefined,
  credentialsDir: string,
): Promise<readonly string[]> {
  if (path === undefined) return [];
  return [
    ...(dirname(path) === credentialsDir ? [] : await checkFile(path, parseBackupKeys)),
    ...((await hasProgram("age")) ? [] : ["requires the `age` binary; run `apt install age`"]),
  ].map((text) => `database.backup_encryption_key_file: ${text}`);
}

async function checkFile(path: string, read: (bytes: Uint8Array) => unknown): Promise<readonly string[]> {
  const content = await readFile(path).then(
    read,
    // Ignore EACCES: the user running this check may have fewer permissions than the agent.
    (error: unknown) => (errorCode(error) === "EACCES" ? {} : `cannot be read (${errorCode(error)})`),
  );
  return typeof content === "string" ? [`${path} ${content}`] : [];
}
