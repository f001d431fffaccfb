import { MESH_PROTOCOL_VERSION } from "#shared/lib/version-constants.ts";
import { withAddressFirst } from "#shared/registry/queries/host-addresses.ts";

import { OPEN, defineRoutes } from "./route-access.ts";

/** Returns this agent's mesh identity. Public, since a joining host has only an API address and no login yet. */
export const meshRoutes = defineRoutes("Agent", (route, { queries, incarnation }) => {
  route("GET /mesh", OPEN)
    .describe("getMeshContact", "Get this agent's identity and addresses on the mesh")
    .handle(async () => {
      // An agent that is still joining already has the cluster id, but cannot admit other hosts.
      const member = queries.bootstrap.state.name === "completed";
      const { peer, meshAddrs } = queries.agent;
      return {
        peer_id: peer,
        mesh_addrs: withAddressFirst(queries.registry.members.get(peer)?.addr, meshAddrs),
        cluster_id: member ? (queries.registry.cluster?.id ?? null) : null,
        incarnation: member ? incarnation() : null,
        software_version: queries.agent.softwareVersion,
        protocol: MESH_PROTOCOL_VERSION,
      };
    });
});
