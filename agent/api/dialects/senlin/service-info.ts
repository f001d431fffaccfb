import type { FastifyPluginAsync } from "fastify";

import { epochMs } from "#shared/lib/time.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import type { SenlinDeps } from "./deps.ts";
import { ADMIN, READ } from "./route-access.ts";
import { timeOf } from "./views.ts";

const BINARY = "muster-agent";

export const serviceInfoRoutes: FastifyPluginAsync<Pick<SenlinDeps, "queries">> = async (
  app,
  { queries },
) => {
  const { membership } = queries;

  app.get("/build-info", { config: READ }, async () => ({
    build_info: { api: { revision: "1.0" }, engine: { revision: "1.0" } },
  }));

  app.get("/services", { config: ADMIN }, async () => ({
    services: membersByUid(queries.registry).map(({ peer, uuid, name, addedAt }) => {
      const { liveness, report } = membership.view(peer);
      const reportedAt = epochMs(report?.facts.collected_at_ms ?? addedAt);
      return {
        binary: BINARY,
        disabled_reason: null,
        host: name,
        id: uuid,
        state: liveness === "alive" || liveness === "suspect" ? "up" : "down",
        status: "enabled",
        topic: BINARY,
        updated_at: timeOf(reportedAt)?.slice(0, -1) ?? null,
      };
    }),
  }));
};
