import type { FastifyContextConfig } from "fastify";

import { routePlugin } from "#agent/api/http/declare-route.ts";
import type { ApiDeps } from "#agent/api/ports.ts";

export const defineRoutes = routePlugin<Pick<ApiDeps, "commands" | "queries">>;

const dialect = "identity";

export const LOGIN: FastifyContextConfig = {
  dialect,
  gate: { before: "member", auth: "open", needs: "quorum" },
};
export const READ: FastifyContextConfig = {
  dialect,
  gate: { before: "member", auth: "read", needs: "nothing" },
};
export const REVOKE: FastifyContextConfig = {
  dialect,
  gate: { before: "member", auth: "read", needs: "quorum" },
};
