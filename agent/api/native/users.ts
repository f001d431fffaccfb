import type { FastifyContextConfig } from "fastify";

import { changeUser, createUser, deleteUser, requireUser, toUserView } from "#agent/api/http/user-changes.ts";
import { usersByUid } from "#shared/registry/queries/users.ts";

import { defineRoutes, READ_CLUSTER, WRITE } from "./route-access.ts";

const READ_USERS: FastifyContextConfig = { ...READ_CLUSTER, shows: { topics: ["users"] } };
const USER_PATH = { pathParams: { name: "Name or uid of a user." } };

export const userRoutes = defineRoutes("Access", (route, deps) => {
  const { queries } = deps;

  route("GET /users", READ_USERS)
    .describe("listUsers", "List users")
    .handle(async () => ({ users: usersByUid(queries.registry).map(toUserView) }));

  route("POST /users", WRITE)
    .describe("createUser", "Create a user, by default a viewer")
    .handle(async (request, reply) => {
      const created = await createUser(deps, request, { ...request.body, nameField: "name" });
      reply.code(201);
      return toUserView(created);
    });

  route("PATCH /users/:name", WRITE)
    .describe("changeUser", "Change a user's role or password", USER_PATH)
    .handle(async (request) =>
      toUserView(await changeUser(deps, request, requireUser(queries, request.params.name), request.body)),
    );

  route("DELETE /users/:name", WRITE)
    .describe("deleteUser", "Delete a user", USER_PATH)
    .handle(async (request, reply) => {
      await deleteUser(deps, request, requireUser(queries, request.params.name));
      reply.code(204);
      return null;
    });
});
