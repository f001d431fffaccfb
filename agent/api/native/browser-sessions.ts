import type { FastifyContextConfig } from "fastify";
import { Type } from "typebox";

import type { RouteConfig } from "#agent/api/http/declare-route.ts";
import { NewSession, Session, SessionRequest } from "#shared/contract/dashboard.ts";
import { LOGIN_BODY_BYTES_MAX } from "#shared/lib/limits.ts";

import { READ_CLUSTER, defineRoutes } from "./route-access.ts";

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
  route("POST /session", LOG_IN, { body: SessionRequest, response: { 201: NewSession } })
    .describe("logIn", "Log a browser in at the asked agent")
    .about(
      "It sets a cookie, which stands for the password in every API when `token` comes with it. The session ends after 12 hours, with the password, and when the agent stops.",
    )
    .handle(async (request, reply) => {
      const user = await app.accessControl.logIn(request, request.body);
      request.principal = user;
      const { cookie, token, expiresAt } = app.accessControl.sessions.open(user);
      reply.code(201).header("set-cookie", cookie);
      return { user: { name: user.name, role: user.role }, token, expires_at_ms: expiresAt };
    });

  route("GET /session", CURRENT_USER, { response: { 200: Session } })
    .describe("getSession", "Who is logged in; before there is a cluster, nobody")
    .handle(async ({ principal }) => ({
      user: principal === null ? null : { name: principal.name, role: principal.role },
    }));

  route("DELETE /session", READ_CLUSTER, { response: { 204: Type.Null() } })
    .describe("logOut", "End the session")
    .handle(async ({ principal }, reply) => {
      if (principal !== null) reply.header("set-cookie", app.accessControl.sessions.end(principal));
      reply.code(204);
      return null;
    });
});
