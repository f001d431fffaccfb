import { existsSync } from "node:fs";

import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import { LocalImageFiles } from "#agent/cli/images/image-files.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";

export const DATABASE_HELP = "database name or replica set UUID";

export function fetchDatabaseAccess(target: Target, name: string): Promise<DatabaseAccess> {
  return callApi(target, "GET /databases/sets/:set", { set: name });
}

/** An older agent would silently ignore the request fields that it does not know, such as the one for TLS. */
export function requireCurrentCluster(target: Target): Promise<void> {
  return requireLevel(target, SINCE.databaseAccess, "0.4");
}

export function requireShardingRoles(target: Target): Promise<void> {
  return requireLevel(target, SINCE.shardingRoles, "0.5");
}

export function requireStorageFields(target: Target): Promise<void> {
  return requireLevel(target, SINCE.postgres, "0.6");
}

async function requireLevel(target: Target, level: number, version: string): Promise<void> {
  const { cluster } = await callApi(target, "GET /status");
  if (cluster !== null && (cluster.level ?? 1) < level)
    throw new CliError(`these options need muster ${version} or later on all hosts`);
}

/** Whether an argument names a dump file. The name of a database or a backup has no slash, but may end like a file's. */
export function isDumpFile(text: string): boolean {
  return (
    !text.includes("://") &&
    (text.includes("/") ||
      (/\.rdb\b|\.(?:gz|(?:pg)?sql|(?:pg_?)?dump|dmp|backup|tar)$/i.test(text) && existsSync(text)))
  );
}

/** Uploads a dump file, and returns its checksum. */
export async function uploadDump(target: Target, path: string): Promise<string> {
  const files = new LocalImageFiles(".");
  await files.describe({ path });
  await requireCurrentCluster(target);
  await files.upload(target, files.checksums);
  return files.checksums[0] ?? "";
}
