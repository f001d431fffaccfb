import { constants, gunzipSync } from "node:zlib";

import type { Queries } from "#agent/api/ports.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";
import { DUMP_URL_CONTEXT } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import type { ImportSource } from "#shared/databases/plans/import-sql-dump.ts";
import { databaseJobSpec } from "#shared/databases/plans/plan-dispatch.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import { EngineKind } from "#shared/model/engine-kinds.ts";
import { databaseOf, databaseOfReplica } from "#shared/registry/queries/databases.ts";

/** How much of an uploaded file is inspected. Decompressed, it is at most a thousand times as much. */
const HEAD_BYTES = 4096;

interface Deps {
  readonly queries: Queries;
  readonly imageFiles: ImageFiles;
  readonly secrets: Pick<Secrets, "encrypt">;
}

interface Request {
  readonly engine?: string | undefined;
  readonly from?: string | undefined;
  readonly from_password?: string | undefined;
  readonly from_file?: string | undefined;
}

interface SqlImport {
  readonly engine: EngineKind;
  readonly source: ImportSource;
}

/** Returns the SQL dump or the server that a request names, and its engine. Null for other data. Throws `bad_request`. */
export async function sqlImportOf(
  { imageFiles, secrets }: Deps,
  request: Request,
): Promise<SqlImport | null> {
  const { from = "", from_password: password, from_file: checksum } = request;
  const named = request.engine?.toLowerCase();
  const head = checksum === undefined || from !== "" ? null : await headOf(imageFiles, checksum);
  for (const engine of EngineKind.enum) {
    const logic = ENGINE_LOGIC[engine].sqlDumps;
    if (logic === null) continue;
    if (!(head === null ? logic.isOwnUrl(from) : named === engine || logic.isOwnFile(head))) continue;
    const what = "import the data";
    if ((named ?? engine) !== engine)
      throw new AppError("change_refused", {
        what,
        reason: `it is from ${engine}, but the database's engine is ${named}`,
      });
    if (head === null || checksum === undefined) {
      logic.endpointOf(from);
      const url = new URL(from);
      if (password !== undefined) url.password = encodeURIComponent(password);
      return { engine, source: { encrypted_url: await secrets.encrypt(url.href, DUMP_URL_CONTEXT) } };
    }
    const reason = logic.whyUnusable(head);
    if (reason !== null) throw new AppError("change_refused", { what, reason });
    return { engine, source: { checksum } };
  }
  return null;
}

/** Plans the import of an uploaded file into an existing database. Null if the file is not an SQL dump for it. */
export async function sqlImportJobSpec(
  deps: Deps,
  text: string,
  file: string | undefined,
): Promise<JobSpec | null> {
  const { registry } = deps.queries;
  const database = databaseOfReplica(registry, text) ?? databaseOf(registry, text);
  if (database?.engine === undefined) return null;
  const { source } = (await sqlImportOf(deps, { engine: database.engine, from_file: file })) ?? {};
  if (source === undefined) return null;
  return databaseJobSpec({ what: "import_database", replicaset: database.id, source }, database.name);
}

/** Returns null if no host has the file. */
async function headOf(files: ImageFiles, checksum: string): Promise<Uint8Array | null> {
  if (!(await files.exists(checksum))) return null;
  const head = Buffer.from((await files.read(checksum, 0)).data, "base64").subarray(0, HEAD_BYTES);
  try {
    return gunzipSync(head, { finishFlush: constants.Z_SYNC_FLUSH });
  } catch {
    return head;
  }
}
