import type { FastifyContextConfig } from "fastify";

import type { RouteConfig } from "#agent/api/http/declare-route.ts";
import { LOGIN_BODY_BYTES_MAX } from "#shared/lib/limits.ts";

import { READ_CLUSTER, defineRoutes, orDeployer } from "./route-access.ts";

const LOG_IN: RouteConfig = {
  bodyLimit: LOGIN_BODY_BYTES_MAX,
  dialect: "native",
  gate: { before: "member", auth: "open", needs: "nothing" },
};
const CURRENT_USER: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "any", auth: "once_member", needs: "nothing" },
  routine: "probe",
};

/** Browser session routes. They work without quorum. */
export const sessionRoutes = defineRoutes("Dashboard", (route, _deps, app) => {
  route("POST /session", LOG_IN)
    .describe("logIn", "Start a browser session on this agent")
    .about(
      "Sets a session cookie and returns a `token`. Send both to any API of this agent instead of the password. The session expires after 12 hours, when the password changes, or when the agent stops.",
    )
    .handle(async (request, reply) => {
      const user = await app.accessControl.logIn(request, request.body);
      request.principal = user;
      const { cookie, token, expiresAt } = app.accessControl.sessions.open(user);
      reply.code(201).header("set-cookie", cookie);
      return { user: { name: user.name, role: user.role }, token, expires_at_ms: expiresAt };
    });

  route("GET /session", orDeployer(CURRENT_USER))
    .describe("getSession", "Get the logged-in user; null if the host is not in a cluster yet")
    .handle(async ({ principal }) => ({
      user: principal === null ? null : { name: principal.name, role: principal.role },
    }));

  route("DELETE /session", orDeployer(READ_CLUSTER))
    .describe("logOut", "End the session")
    .handle(async ({ principal }, reply) => {
      if (principal !== null) reply.header("set-cookie", app.accessControl.sessions.end(principal));
      reply.code(204);
      return null;
    });
});
