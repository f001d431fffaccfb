import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

import { READ_CLUSTER, defineRoutes } from "./route-access.ts";
import { findMember } from "./name-lookup.ts";
import { GROUP_PATH, requireGroup } from "./scaling-groups.ts";

const config = { ...READ_CLUSTER, routine: "probe" } as const;

/** Serves the agents' in-memory metric history through any agent. */
export const metricHistoryRoutes = defineRoutes("Dashboard", (route, { queries, metricHistory }) => {
  if (metricHistory === undefined) return;
  const peerOf = (name: string): MemberId => {
    const member = findMember(queries, name);
    if (member === undefined) throw new AppError("member_not_found", { peer: name });
    return member.peer;
  };

  route("GET /hosts/:name/curves", config)
    .describe(
      "getCurves",
      "Get a host's load, memory and disk usage per minute, for the last day or since its agent started",
    )
    .handle((request) => metricHistory.curves(peerOf(request.params.name)));

  route("GET /hosts/:name/changes", config)
    .describe("listHostChanges", "List the changes to a host that this agent has observed")
    .handle(async (request) => metricHistory.changes(peerOf(request.params.name)));

  route("GET /hosts/:name/round-trips", config)
    .describe(
      "getRoundTrips",
      "Get round-trip times between a host and some of its peers; `rtt_ms[a][b]` is from `hosts[a]` to `hosts[b]`",
    )
    .handle((request) => metricHistory.roundTrips(peerOf(request.params.name)));

  route("GET /elastic-clusters/:id/sizes", config)
    .describe("listSizes", "Get the size history of a scaling group for the last day")
    .handle(async ({ params: { id } }) => {
      if (queries.registry.scalingGroups.has(id)) return metricHistory.sizes(id);
      throw new AppError("not_found", { what: `the scaling group ${id}` });
    });

  route("GET /elastic-clusters/:id/metrics", config)
    .describe(
      "getScalingGroupMetrics",
      "Get a scaling group's requests, errors, response time, CPU and memory for the last hour",
      GROUP_PATH,
    )
    .about("The values are sums over all hosts. A result is reused for 0.1 s per host of the cluster.")
    .handle(async (request) => metricHistory.groupMetrics(requireGroup(queries, request)));
});
