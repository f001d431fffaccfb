import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";

import type { Queries } from "#agent/api/ports.ts";
import { MeshContact } from "#shared/contract/native.ts";
import { MESH_PROTOCOL_VERSION } from "#shared/lib/version.ts";

import { OPEN } from "./route-access.ts";

/** Returns this agent's mesh identity. Public, since a joining host has only an API address and no login yet. */
export const meshRoutes: FastifyPluginAsyncTypebox<{
  queries: Queries;
  incarnation: () => number | null;
}> = async (app, { queries, incarnation }) => {
  app.get("/mesh", { schema: { response: { 200: MeshContact } }, config: OPEN }, async () => {
    // An agent that is still joining already has the cluster id, but cannot admit other hosts.
    const member = queries.bootstrap.state.name === "completed";
    return {
      peer_id: queries.agent.peer,
      mesh_addrs: [...queries.agent.meshAddrs],
      cluster_id: member ? (queries.registry.cluster?.id ?? null) : null,
      incarnation: member ? incarnation() : null,
      software_version: queries.agent.softwareVersion,
      protocol: MESH_PROTOCOL_VERSION,
    };
  });
};
