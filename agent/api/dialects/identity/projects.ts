import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import type { FastifyRequest } from "fastify";
import { Type } from "typebox";

import { baseUrl } from "#agent/api/openstack/base-url.ts";
import type { Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";

import { catalogAt, toProject } from "./token-view.ts";
import { READ } from "./route-access.ts";

const UserPath = Type.Object({ user: Type.String() });

/**
 * Project and catalog routes, which dashboards call after login before requesting a project token (Identity API v3,
 * "Users", "Projects" and "Authentication"). Paths with other projects belong to the volume service.
 */
export const projectRoutes: FastifyPluginAsyncTypebox<{ readonly queries: Queries }> = async (
  app,
  { queries },
) => {
  const baseOf = (request: FastifyRequest): string => baseUrl(request, queries.agent);
  const linksOf = (request: FastifyRequest) => ({ self: `${baseOf(request)}${request.originalUrl}` });
  const listProjects = (request: FastifyRequest): object => {
    const project = toProject(baseOf(request));
    const matches = Object.entries(request.query as Readonly<Record<string, unknown>>).every(
      ([key, value]) => !Object.hasOwn(project, key) || String(project[key]) === String(value).toLowerCase(),
    );
    return { projects: matches ? [project] : [], links: { ...linksOf(request), previous: null, next: null } };
  };
  app.get("/v3/auth/projects", { config: READ }, async (request) => listProjects(request));
  app.get("/v3/projects", { config: READ }, async (request) => listProjects(request));
  app.get("/v3/projects/default", { config: READ }, async (request) => ({
    project: toProject(baseOf(request)),
  }));
  app.get("/v3/auth/catalog", { config: READ }, async (request) => ({
    catalog: catalogAt(baseOf(request)),
    links: linksOf(request),
  }));
  app.get("/v3/users/:user/projects", { config: READ, schema: { params: UserPath } }, async (request) => {
    const { user } = request.params;
    const by = request.principal;
    if (by?.role !== "admin" && by?.name !== user) throw new AppError("forbidden", { needs: "write" });
    if (!queries.registry.users.has(user)) throw new AppError("user_not_found", { name: user });
    return listProjects(request);
  });
};
