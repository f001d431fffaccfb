import { Type, type Static } from "typebox";

import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Queries } from "#agent/api/ports.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import {
  DUMP_URL_CONTEXT,
  exportJobSpec,
  restoreJobSpec,
  type DumpLocation,
} from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import { isoSeconds } from "#shared/lib/time.ts";

import { requireBdb, type Bdb } from "./database-lookup-and-view.ts";
import { BdbPath, requireIdle } from "./databases.ts";
import { NotAcceptable } from "./errors.ts";
import { defineRoutes, WRITE } from "./route-access.ts";

const Text = Type.String({ maxLength: 4096 });
const Location = Type.Object({ type: Text, path: Type.Optional(Text), url: Type.Optional(Text) });
type Location = Static<typeof Location>;

const ImportBody = Type.Object({
  dataset_import_sources: Type.Array(Location, { minItems: 1, maxItems: 1024 }),
});
const ExportBody = Type.Object({ export_location: Location });
const response = { 200: Type.Object({ action_uid: Type.String() }) };

/** Routes that replace a database's data with an RDB file, and write one. Both run on the primary's host. */
export const bdbTransferRoutes = defineRoutes("Databases", (route, { queries, jobs, secrets, clock }) => {
  route("POST /v1/bdbs/:uid/actions/import", WRITE, { params: BdbPath, body: ImportBody, response })
    .describe("importDatabase", "Replace a database's data with an RDB file")
    .about("Takes one source of type `url` or `mount_point`. `import_status` shows the result.")
    .handle(async (request) => {
      const bdb = requireBdb(queries, request.params.uid);
      const { peer, node } = primaryOf(queries, bdb);
      const field = "dataset_import_sources";
      const [source, ...more] = request.body[field];
      if (source === undefined || more.length > 0)
        throw new NotAcceptable("invalid_sharding", {
          field,
          rule: "must name one file: a database has one shard",
        });
      const url = source.type === "url" ? httpUrlOf(source, field) : null;
      const dump: DumpLocation =
        url === null
          ? { path: pathOf(source, field, "url or mount_point") }
          : { encrypted_url: await secrets.encrypt(url.href, DUMP_URL_CONTEXT) };
      const backup = url === null ? (source.path ?? "") : `a file from ${url.host}`;
      const spec = restoreJobSpec(peer, bdb.replicaset, { node, backup, from: peer, dump });
      return { action_uid: String(await jobs.submit(asAction("IMPORT", bdb, spec), writeContext(request))) };
    });

  route("POST /v1/bdbs/:uid/actions/export", WRITE, { params: BdbPath, body: ExportBody, response })
    .describe("exportDatabase", "Write a database's data to an RDB file")
    .about("Takes a location of type `mount_point`. `export_status` shows the result.")
    .handle(async (request) => {
      const bdb = requireBdb(queries, request.params.uid);
      const { peer, node } = primaryOf(queries, bdb);
      const directory = pathOf(request.body.export_location, "export_location", "mount_point");
      const time = isoSeconds(clock.now()).replaceAll(/[-:]/g, "");
      // The suffix distinguishes two exports of the same second.
      const path = `${directory}/${bdb.settings.name}-${time}-${crypto.randomUUID().slice(0, 4)}.rdb`;
      const spec = exportJobSpec(peer, { node, path });
      return { action_uid: String(await jobs.submit(asAction("EXPORT", bdb, spec), writeContext(request))) };
    });
});

/** Returns the node that an import or export runs on. Throws unless the database is ready for one. */
function primaryOf({ registry }: Queries, bdb: Bdb): { readonly peer: string; readonly node: string } {
  requireIdle(bdb);
  const node = bdb.database?.lastPrimary ?? "";
  const peer = nodeLocationsOf(registry).get(node)?.peer;
  if (peer !== undefined) return { peer, node };
  throw new NotAcceptable("bdb_not_active", {
    field: "uid",
    rule: `the database ${bdb.settings.name} is not active`,
  });
}

function pathOf({ type, path = "" }: Location, field: string, supported: string): string {
  if (type !== "mount_point")
    throw new NotAcceptable("setting_not_supported", { field, rule: `must have the type ${supported}` });
  if (!path.startsWith("/")) throw new AppError("bad_request", { field, rule: "must have an absolute path" });
  return path;
}

function httpUrlOf({ url = "" }: Location, field: string): URL {
  const parsed = URL.parse(url);
  if (parsed !== null && /^https?:$/.test(parsed.protocol)) return parsed;
  throw new NotAcceptable("setting_not_supported", { field, rule: "must have an http or https URL" });
}

/** Names a job so that this API lists it as the database's action. */
function asAction(
  what: "IMPORT" | "EXPORT",
  { replicaset, settings: { name } }: Bdb,
  spec: JobSpec,
): JobSpec {
  return {
    ...spec,
    ops: spec.ops.map((op) => ({ ...op, name: `${what}_DATABASE`, params: { name, replicaset } })),
  };
}
