import { readFile } from "node:fs/promises";
import { dirname } from "node:path";

import { hasProgram } from "#agent/programs/find.ts";
import { backupKeysIn } from "#shared/lib/backup-keys.ts";
import { bucketKeyIn } from "#shared/lib/bucket-key.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import { contentOf, REDIS_FILES, type RedisFile } from "#shared/lib/redis-files.ts";

/** The name and credential file paths of an `engines` entry in the settings. */
export type EngineFiles = { readonly name?: string } & Readonly<Partial<Record<RedisFile, string>>>;

/**
 * Returns errors in the credential files that the agent uses to connect to unmanaged databases.
 *
 * @param credentialsDir A directory that only the service can access; files in it are skipped.
 */
export async function brokenEngineFiles(
  engines: readonly EngineFiles[],
  credentials: string,
): Promise<readonly string[]> {
  const named = engines.flatMap((engine) =>
    REDIS_FILES.flatMap((key) => {
      const path = engine[key];
      return path === undefined || dirname(path) === credentials ? [] : [{ engine, key, path }];
    }),
  );
  const found = named.map(async ({ engine, key, path }) => {
    const broken = await brokenFile(path, (bytes) => contentOf(key, bytes));
    return broken.map((text) => `${engine.name}: \`${key}\`: ${text}`);
  });
  return (await Promise.all(found)).flat();
}

/** Returns errors in the key file for the object store that receives backups. */
export async function brokenBucketKey(
  path: string | undefined,
  credentials: string,
): Promise<readonly string[]> {
  if (path === undefined || dirname(path) === credentials) return [];
  return (await brokenFile(path, bucketKeyIn)).map((text) => `database.backup_s3_key_file: ${text}`);
}

/** Returns the problems that would prevent backup encryption. */
export async function brokenEncryption(
  path: string | undefined,
  credentials: string,
): Promise<readonly string[]> {
  if (path === undefined) return [];
  return [
    ...(dirname(path) === credentials ? [] : await brokenFile(path, backupKeysIn)),
    ...((await hasProgram("age")) ? [] : ["needs the program age: apt install age"]),
  ].map((text) => `database.backup_encryption_key_file: ${text}`);
}

async function brokenFile(path: string, read: (bytes: Uint8Array) => unknown): Promise<readonly string[]> {
  const content = await readFile(path).then(
    read,
    // Ignore EACCES: the user running this check may have fewer permissions than the agent.
    (error: unknown) => (errorCode(error) === "EACCES" ? {} : `cannot be read (${errorCode(error)})`),
  );
  return typeof content === "string" ? [`${path} ${content}`] : [];
}
