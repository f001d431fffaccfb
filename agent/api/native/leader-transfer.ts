import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";

import type { Commands, Queries } from "#agent/api/ports.ts";
import { expectationOf } from "#agent/api/http/conditional-requests.ts";
import { Leader, LeaderRequest } from "#shared/contract/native.ts";
import { AppError } from "#shared/errors/app-error.ts";

import { WRITE_CLUSTER } from "./route-access.ts";
import { findMember } from "./name-lookup.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

/** `POST leader` transfers leadership to the named voter, or the best one. Any agent accepts the request. */
export const leaderRoutes: FastifyPluginAsyncTypebox<{ commands: Commands; queries: Queries }> = async (
  app,
  { commands, queries },
) => {
  const schema = { body: LeaderRequest, response: { 200: Leader } };
  app.post("/leader", { schema, config: WRITE_CLUSTER }, async (request) => {
    // Leadership has no record version, so a precondition is rejected instead of ignored.
    expectationOf(request, app.history, null);
    const desired = request.body?.to;
    const to = desired === undefined ? undefined : findMember(queries, desired);
    if (desired !== undefined && to === undefined) throw new AppError("member_not_found", { peer: desired });
    const leader = await commands.lead(to?.peer ?? null);
    const name = nameOf(queries.registry, leader);
    app.accessAudit.record(request, "leader.transfer", `members/${name}`);
    return { leader: name, leader_peer: leader };
  });
};
