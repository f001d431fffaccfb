import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";

import { Type } from "typebox";

import type { Commands, Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/route-helpers.ts";
import { Left } from "#shared/contract/native.ts";

import { WRITE_CLUSTER } from "./route-access.ts";

const schema = {
  querystring: Type.Object({ force: Type.Optional(Type.Boolean()) }),
  response: { 200: Left },
};

/** `POST leave` removes this host from its cluster, responds once `idle`, then restarts with a new key. */
export const leaveRoutes: FastifyPluginAsyncTypebox<{ commands: Commands; queries: Queries }> = async (
  app,
  { commands, queries },
) => {
  app.post("/leave", { schema, config: WRITE_CLUSTER }, async (request) => {
    const cluster = queries.registry.cluster?.name ?? "";
    const { force = false } = request.query;
    await commands.leave({ ...writeContext(request, { topic: "members", id: queries.agent.peer }), force });
    const { state } = queries.bootstrap;
    return { cluster, state: state.name, reason: state.name === "idle" ? (state.reason ?? null) : null };
  });
};
