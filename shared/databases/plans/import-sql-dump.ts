import { Type, type Static } from "typebox";

import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { Database } from "#shared/registry/queries/databases.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { COPY_MS_MAX } from "./backup-restore-reinitialize.ts";
import { refused, type Plan } from "./provision-replica-set.ts";

// An SQL dump is loaded through the primary in one transaction, as an application would. So it needs an empty database,
// and replaces nothing.

export const SQL_IMPORT_TASK = "databases.import";

/** An uploaded file, or the URL of a running server with its password. See `DUMP_URL_CONTEXT`. */
const ImportSource = Type.Union([
  Type.Object({ checksum: Type.String() }),
  Type.Object({ encrypted_url: Type.String() }),
]);
export type ImportSource = Readonly<Static<typeof ImportSource>>;

export const ImportSpec = Type.Object({ replicaset: Uuid, source: ImportSource });
export const ImportParams = Type.Object({ node: Uuid, source: ImportSource });

export function importSteps(
  { registry }: ClusterView,
  { lastPrimary: node, name }: Database,
  source: ImportSource,
): Plan {
  const peer = nodeLocationsOf(registry).get(node)?.peer;
  if (peer === undefined) return refused(`import into ${name}`, "no host runs the database");
  const tasks = [{ peer, params: { node, source } }];
  return { steps: [{ do: "hosts", work: SQL_IMPORT_TASK, timeout_ms: COPY_MS_MAX, tasks }], log: [] };
}
