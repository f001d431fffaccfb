import type { FastifyPluginAsync } from "fastify";

import type { ApiDeps } from "#agent/api/ports.ts";
import { registerErrorFormat } from "#agent/api/http/error-responses.ts";

import { toIdentityError } from "./errors.ts";
import { projectRoutes } from "./projects.ts";
import { tokenRoutes } from "./tokens.ts";

/**
 * The subset of OpenStack Identity v3 needed for login and service discovery (docs/reference/api/senlin.md). The volume service
 * serves `/v3` itself and includes Identity's version document.
 */
export const identityDialect: FastifyPluginAsync<Pick<ApiDeps, "commands" | "queries" | "clock">> = async (
  app,
  deps,
) => {
  registerErrorFormat(app, toIdentityError, { paths: ["/v3/auth", "/v3/users"] });
  await app.register(tokenRoutes, deps);
  await app.register(projectRoutes, deps);
};
