import { described, Flag } from "#agent/api/openapi/operation.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";

import { WRITE_CLUSTER, defineRoutes } from "./route-access.ts";

/** `POST leave` removes this host from its cluster, responds once `idle`, then restarts with a new key. */
export const leaveRoutes = defineRoutes("Cluster", (route, { commands, queries }) => {
  route("POST /leave", WRITE_CLUSTER)
    .describe("leaveCluster", "Remove this host from its cluster")
    .with({
      query: {
        force: described(Flag, "Leave even if this host is the last member, which dissolves the cluster."),
      },
    })
    .handle(async (request) => {
      const cluster = queries.registry.cluster?.name ?? "";
      const { force = false } = request.query;
      await commands.leave({ ...writeContext(request, { topic: "members", id: queries.agent.peer }), force });
      const { state } = queries.bootstrap;
      return { cluster, state: state.name, reason: state.name === "idle" ? (state.reason ?? null) : null };
    });
});
