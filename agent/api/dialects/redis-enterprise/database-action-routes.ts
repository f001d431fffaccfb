import { Type } from "typebox";

import { AppError } from "#shared/errors/app-error.ts";

import { ActionView, listActions, toAction } from "./database-action-view.ts";
import { requireBdb } from "./database-lookup-and-view.ts";
import { BdbPath } from "./databases.ts";
import { RedisApiError } from "./errors.ts";
import { READ, READ_ACTIONS, defineRoutes } from "./route-access.ts";

const ActionPath = Type.Object({ uid: Type.String({ maxLength: 64 }) });

/** Unsupported Redis Enterprise paths, each with a message that names the alternative. */
const UNSUPPORTED_PATHS: readonly (readonly [path: string, why: string])[] = [
  ["/v1/crdbs", "Active-Active databases are not supported: a database belongs to one cluster"],
  ["/v1/crdbs/*", "Active-Active databases are not supported: a database belongs to one cluster"],
  ["/v1/crdb_tasks", "Active-Active databases are not supported: a database belongs to one cluster"],
  ["/v1/crdb_tasks/*", "Active-Active databases are not supported: a database belongs to one cluster"],
  [
    "/v1/bdbs/:uid/actions/*",
    "the only database actions are POST import and export; to restore a backup, run `muster databases backups` and `muster databases restore`",
  ],
  ["/v1/bdbs/:uid/flush", "the flush action is not supported; send FLUSHALL to the database endpoint"],
  [
    "/v1/bdbs/:uid/reset_admin_pass",
    "databases have no admin password to reset; clients authenticate with authentication_redis_pass",
  ],
  ["/v1/bdbs/:uid/command", "this API does not run database commands; send them to the database endpoint"],
];

/** Routes for the progress of database actions, and the module list. */
export const bdbActionRoutes = defineRoutes("Databases", (route, { queries }, app) => {
  route("GET /v1/actions/:uid", READ_ACTIONS, { params: ActionPath, response: { 200: ActionView } })
    .describe("getAction", "Get an action")
    .handle(async ({ params }) => {
      const found = listActions(queries.registry).find(({ job }) => String(job.id) === params.uid);
      if (found === undefined) throw new AppError("not_found", { what: `the action ${params.uid}` });
      return toAction(queries.registry, found);
    });

  const own = { params: BdbPath, response: { 200: Type.Array(ActionView) } };
  route("GET /v1/actions/bdb/:uid", READ_ACTIONS, own)
    .describe("listDatabaseActions", "List a database's actions")
    .handle(async ({ params }) => {
      const { replicaset } = requireBdb(queries, params.uid);
      const actions = listActions(queries.registry).filter((action) => action.replicaset === replicaset);
      return actions.map((action) => toAction(queries.registry, action));
    });

  // A client lists modules before it creates a database.
  route("GET /v1/modules", READ, { response: { 200: Type.Array(Type.Unknown()) } })
    .describe("listModules", "List modules (always empty)")
    .handle(async () => []);

  for (const [path, why] of UNSUPPORTED_PATHS) {
    const reject = async (): Promise<never> => {
      throw new RedisApiError("not_supported", "not_found", { what: path }, why);
    };
    app.all(path, { config: { ...READ, isErrorStub: true } }, reject);
  }
});
