import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import { Type } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import type { RecentHistory } from "#agent/ports/issues.ts";
import { Curves, HostChanges, RoundTrips, Sizes } from "#shared/contract/dashboard.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

import { READ_CLUSTER } from "./route-access.ts";
import { findMember } from "./name-lookup.ts";

const Name = Type.String({ minLength: 1, maxLength: 253 });
const params = Type.Object({ name: Name });
const config = { ...READ_CLUSTER, routine: "probe" } as const;

/** Serves the agents' in-memory metric history through any agent. */
export const metricHistoryRoutes: FastifyPluginAsyncTypebox<{
  queries: Queries;
  metricHistory?: RecentHistory;
}> = async (app, { queries, metricHistory }) => {
  if (metricHistory === undefined) return;
  const peerOf = (name: string): MemberId => {
    const member = findMember(queries, name);
    if (member === undefined) throw new AppError("member_not_found", { peer: name });
    return member.peer;
  };

  app.get("/hosts/:name/curves", { schema: { params, response: { 200: Curves } }, config }, (request) =>
    metricHistory.curves(peerOf(request.params.name)),
  );

  const changes = { schema: { params, response: { 200: HostChanges } }, config };
  app.get("/hosts/:name/changes", changes, async (request) =>
    metricHistory.changes(peerOf(request.params.name)),
  );

  const trips = { schema: { params, response: { 200: RoundTrips } }, config };
  app.get("/hosts/:name/round-trips", trips, (request) =>
    metricHistory.roundTrips(peerOf(request.params.name)),
  );

  const sizes = { schema: { params: Type.Object({ id: Name }), response: { 200: Sizes } }, config };
  app.get("/elastic-clusters/:id/sizes", sizes, async ({ params: { id } }) => {
    if (queries.registry.elasticClusters.has(id)) return metricHistory.sizes(id);
    throw new AppError("not_found", { what: `the elastic cluster ${id}` });
  });
};
