import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import { Type } from "typebox";

import { AppError } from "#shared/errors/app-error.ts";

import { ActionView, listActions, toAction } from "./database-actions.ts";
import { requireBdb } from "./database-list.ts";
import { BdbPath } from "./databases.ts";
import type { RedisDeps } from "./deps.ts";
import { RedisApiError } from "./errors.ts";
import { READ, READ_ACTIONS } from "./route-access.ts";

const ActionPath = Type.Object({ uid: Type.String({ maxLength: 64 }) });

/** Unsupported Redis Enterprise paths, each with a message that names the alternative. */
const UNSUPPORTED_PATHS: readonly (readonly [path: string, why: string])[] = [
  ["/v1/crdbs", "there are no Active-Active databases: a database is in one cluster"],
  ["/v1/crdbs/*", "there are no Active-Active databases: a database is in one cluster"],
  ["/v1/crdb_tasks", "there are no Active-Active databases: a database is in one cluster"],
  ["/v1/crdb_tasks/*", "there are no Active-Active databases: a database is in one cluster"],
  [
    "/v1/bdbs/:uid/actions/*",
    "there are no such actions: to bring back data, use muster databases backups and restore",
  ],
  ["/v1/bdbs/:uid/flush", "there is no such action: send FLUSHALL to the endpoint of the database"],
  ["/v1/bdbs/:uid/reset_admin_pass", "there is no such password: clients have authentication_redis_pass"],
  ["/v1/bdbs/:uid/command", "commands are for the database itself: send them to its endpoint"],
];

/** Routes for the progress of database actions, and the module list. */
export const bdbActionRoutes: FastifyPluginAsyncTypebox<RedisDeps> = async (app, { queries }) => {
  const one = { params: ActionPath, response: { 200: ActionView } };
  app.get("/v1/actions/:uid", { schema: one, config: READ_ACTIONS }, async ({ params }) => {
    const found = listActions(queries.registry).find(({ job }) => String(job.id) === params.uid);
    if (found === undefined) throw new AppError("not_found", { what: `the action ${params.uid}` });
    return toAction(queries.registry, found);
  });

  const own = { params: BdbPath, response: { 200: Type.Array(ActionView) } };
  app.get("/v1/actions/bdb/:uid", { schema: own, config: READ_ACTIONS }, async ({ params }) => {
    const { replicaset } = requireBdb(queries, params.uid);
    const actions = listActions(queries.registry).filter((action) => action.replicaset === replicaset);
    return actions.map((action) => toAction(queries.registry, action));
  });

  // A client lists modules before it creates a database.
  const none = { schema: { response: { 200: Type.Array(Type.Unknown()) } }, config: READ };
  app.get("/v1/modules", none, async () => []);

  for (const [path, why] of UNSUPPORTED_PATHS) {
    const reject = async (): Promise<never> => {
      throw new RedisApiError("not_supported", "not_found", { what: path }, why);
    };
    app.all(path, { config: { ...READ, isErrorStub: true } }, reject);
  }
};
