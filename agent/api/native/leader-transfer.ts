import { expectationOf } from "#agent/api/http/conditional-requests.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

import { defineRoutes, OPERATE_CLUSTER } from "./route-access.ts";
import { findMember } from "./name-lookup.ts";

/** `POST leader` transfers leadership to the named voter, or the best one. Any agent accepts the request. */
export const leaderRoutes = defineRoutes("Cluster", (route, { commands, queries }, app) => {
  route("POST /leader", OPERATE_CLUSTER)
    .describe("transferLeadership", "Transfer leadership to another voter")
    .about(
      "Transfers leadership to the host `to`, or by default to the best candidate. Responds once that host is the leader.",
    )
    .handle(async (request) => {
      // Leadership has no record version, so a precondition is rejected instead of ignored.
      expectationOf(request, app.history, null);
      const desired = request.body?.to;
      const to = desired === undefined ? undefined : findMember(queries, desired);
      if (desired !== undefined && to === undefined)
        throw new AppError("member_not_found", { peer: desired });
      const leader = await commands.lead(to?.peer ?? null);
      const name = nameOf(queries.registry, leader);
      app.accessAudit.record(request, "leader.transfer", `members/${name}`);
      return { leader: name, leader_peer: leader };
    });
});
