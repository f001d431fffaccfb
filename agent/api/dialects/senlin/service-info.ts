import { each, object, Text } from "#agent/api/openapi/operation.ts";
import { epochMs } from "#shared/lib/time.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import { ADMIN, READ, defineRoutes } from "./route-access.ts";
import { timeOf } from "./response-views.ts";
import { returnsList, returnsOne, under } from "./operation-docs.ts";

const BINARY = "muster-agent";

export const serviceInfoRoutes = defineRoutes("Service", (route, { queries }) => {
  const { membership } = queries;

  route("GET /build-info", READ)
    .describe("getBuildInfo", "Get the API and engine revisions")
    .with(returnsOne("build_info", object(each("api engine", under("revision", Text)))))
    .handle(async () => ({ build_info: { api: { revision: "1.0" }, engine: { revision: "1.0" } } }));

  route("GET /services", ADMIN)
    .describe("listServices", "List the agents")
    .with(returnsList("services", object(each("id host binary state status", Text))))
    .handle(async () => ({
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
});
