import { findMember } from "#agent/api/native/name-lookup.ts";
import { defineRoutes, orDeployer, READ_LOGS } from "#agent/api/native/route-access.ts";
import { GROUP_PATH, requireGroup } from "#agent/api/native/scaling-groups.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { GroupLogReader } from "./group-log-reader.ts";

export const groupLogRoutes = defineRoutes("Scaling groups", (route, deps, app) => {
  const { queries, registry } = deps;
  const reader = app.routeState((resources) => {
    const started = new GroupLogReader(deps);
    resources.use(registry.watch(["instances"], (changes) => started.search.onChanges(changes)));
    return started;
  });

  route("GET /elastic-clusters/:id/logs", orDeployer(READ_LOGS))
    .describe("readScalingGroupLog", "Get the output of a scaling group's instances", GROUP_PATH)
    .about(
      "Returns the last `lines` lines of each instance, also of removed ones and of `before_release`. Pass the `cursor` of the response to get what follows, including all output of new instances. Repeat at once while `more` is set.",
    )
    .handle(async (request) => {
      const { query } = request;
      const group = requireGroup(queries, request);
      const on = query.host === undefined ? undefined : findMember(queries, query.host);
      if (query.host !== undefined && on === undefined)
        throw new AppError("member_not_found", { peer: query.host });
      return reader.read(group, query, on);
    });
});
