import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import type { FastifyContextConfig } from "fastify";
import { Type } from "typebox";

import { NewSession, Session, SessionRequest } from "#shared/contract/dashboard.ts";
import { LOGIN_BODY_BYTES_MAX } from "#shared/lib/limits.ts";

import { READ_CLUSTER } from "./route-access.ts";

const LOG_IN: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "member", auth: "open", needs: "nothing" },
};
const CURRENT_USER: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "any", auth: "once_member", needs: "nothing" },
  routine: "probe",
};

/** Browser session routes. They work without quorum. */
export const sessionRoutes: FastifyPluginAsyncTypebox = async (app) => {
  const logIn = {
    schema: { body: SessionRequest, response: { 201: NewSession } },
    config: LOG_IN,
    bodyLimit: LOGIN_BODY_BYTES_MAX,
  };
  app.post("/session", logIn, async (request, reply) => {
    const user = await app.accessControl.logIn(request, request.body);
    request.principal = user;
    const { cookie, token, expiresAt } = app.accessControl.sessions.open(user);
    reply.code(201).header("set-cookie", cookie);
    return { user: { name: user.name, role: user.role }, token, expires_at_ms: expiresAt };
  });

  app.get(
    "/session",
    { schema: { response: { 200: Session } }, config: CURRENT_USER },
    async ({ principal }) => ({
      user: principal === null ? null : { name: principal.name, role: principal.role },
    }),
  );

  const logOut = { schema: { response: { 204: Type.Null() } }, config: READ_CLUSTER };
  app.delete("/session", logOut, async ({ principal }, reply) => {
    if (principal !== null) reply.header("set-cookie", app.accessControl.sessions.end(principal));
    reply.code(204);
    return null;
  });
};
