import { existsSync } from "node:fs";

import { callApi, type Target } from "#agent/cli/client/api-client.ts";
import { LocalImageFiles } from "#agent/cli/images/image-files.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";

export const DATABASE_HELP = "database name or replica set UUID";

export function fetchDatabaseAccess(target: Target, name: string): Promise<DatabaseAccess> {
  return callApi(target, "GET /databases/sets/:set", { set: name });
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
  await files.upload(target, files.checksums);
  return files.checksums[0] ?? "";
}
