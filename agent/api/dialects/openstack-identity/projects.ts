import type { FastifyRequest } from "fastify";
import { Type } from "typebox";

import { AnyObject, object, returns } from "#agent/api/openapi/operation.ts";
import { baseUrl } from "#agent/api/openstack/base-url.ts";
import { AppError } from "#shared/errors/app-error.ts";

import { catalogAt, toProject, Catalog, ProjectView } from "./token-view.ts";
import { READ, defineRoutes } from "./route-access.ts";

const UserPath = Type.Object({ user: Type.String() });

const PROJECTS = returns(object({ projects: Type.Array(ProjectView), links: AnyObject }));

/**
 * Project and catalog routes, which dashboards call after login before requesting a project token (Identity API v3,
 * "Users", "Projects" and "Authentication"). Paths with other projects belong to the volume service.
 */
export const projectRoutes = defineRoutes("Identity", (route, { queries }) => {
  const baseOf = (request: FastifyRequest): string => baseUrl(request, queries.agent);
  const linksOf = (request: FastifyRequest) => ({ self: `${baseOf(request)}${request.originalUrl}` });
  const listProjects = (request: FastifyRequest): object => {
    const project = toProject(baseOf(request));
    const matches = Object.entries(request.query as Readonly<Record<string, unknown>>).every(
      ([key, value]) => !Object.hasOwn(project, key) || String(project[key]) === String(value).toLowerCase(),
    );
    return { projects: matches ? [project] : [], links: { ...linksOf(request), previous: null, next: null } };
  };
  route("GET /v3/auth/projects", READ)
    .describe("listOwnProjects", "List the caller's projects", PROJECTS)
    .handle(async (request) => listProjects(request));
  route("GET /v3/projects", READ)
    .describe("listProjects", "List projects (there is only one)", PROJECTS)
    .handle(async (request) => listProjects(request));
  route("GET /v3/projects/default", READ)
    .describe("getProject", "Get the project", returns(object({ project: ProjectView })))
    .handle(async (request) => ({ project: toProject(baseOf(request)) }));
  route("GET /v3/auth/catalog", READ)
    .describe(
      "getCatalog",
      "Get the service catalog",
      returns(object({ catalog: Catalog, links: AnyObject })),
    )
    .handle(async (request) => ({ catalog: catalogAt(baseOf(request)), links: linksOf(request) }));
  route("GET /v3/users/:user/projects", READ, { params: UserPath })
    .describe("listUserProjects", "A user's projects", PROJECTS)
    .handle(async (request) => {
      const { user } = request.params;
      const by = request.principal;
      if (by?.role !== "admin" && by?.name !== user) throw new AppError("forbidden", { needs: "write" });
      if (!queries.registry.users.has(user)) throw new AppError("user_not_found", { name: user });
      return listProjects(request);
    });
});
