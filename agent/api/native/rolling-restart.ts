import { writeContext } from "#agent/api/http/caller-context.ts";
import { isDown } from "#agent/api/settings-changes.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { rollingRestartJob } from "#shared/jobs/rolling-restart.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import { JOB_NOTE } from "./jobs.ts";
import { requireMember } from "./name-lookup.ts";
import { defineRoutes, WRITE } from "./route-access.ts";

export const restartRoutes = defineRoutes("Settings", (route, { queries, jobs }) => {
  route("POST /restart", WRITE)
    .describe("restartAgents", "Restart agents one at a time, to apply the settings that need it")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const members =
        request.body.hosts?.map((name) => requireMember(queries, name)) ??
        membersByUid(queries.registry).filter((one) => one.status === "active" && !isDown(queries, one));
      const down = members.find((one) => isDown(queries, one));
      if (down !== undefined) throw new AppError("peer_unreachable", { peer: down.name });
      const spec = rollingRestartJob(
        members.map(({ peer }) => peer),
        queries.status().leader,
      );
      const job = await jobs.submit(spec, writeContext(request));
      reply.code(202);
      return { job };
    });
});
