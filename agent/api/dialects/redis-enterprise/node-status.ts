import { Type, type Static } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { READ_NODES, defineRoutes } from "./route-access.ts";
import { factsOf } from "./host-facts.ts";
import { livenessOf, NODE_STATUS } from "./member-liveness.ts";
import { memberOf, NodePath } from "./nodes.ts";
import { omitUnset } from "./bootstrap-request.ts";

/** A node's current status. Sizes are in bytes; unknown values are omitted. */
export const NodeStatusView = Type.Object({
  hostname: Type.String(),
  addr: Type.String(),
  /** `master` is the cluster leader. */
  role: Type.Enum(["master", "slave"]),
  node_status: NODE_STATUS,
  software_version: Type.String(),
  cores: Type.Optional(Type.Integer()),
  total_memory: Type.Optional(Type.Number()),
  free_ram: Type.Optional(Type.Number()),
  rack_id: Type.String(),
  // The shard lists are always empty: Muster does not assign shard ids.
  master_shards: Type.Array(Type.Integer()),
  slave_shards: Type.Array(Type.Integer()),
  node_overbooking_depth: Type.Integer(),
});

export const nodeStatusRoutes = defineRoutes("Nodes", (route, { queries }) => {
  route("GET /v1/nodes/status", READ_NODES, { response: { 200: Type.Record(Type.String(), NodeStatusView) } })
    .describe("listNodeStatuses", "Get the status of all nodes, by uid")
    .handle(async () =>
      Object.fromEntries(
        membersByUid(queries.registry).map((member) => [String(member.uid), toNodeStatus(queries, member)]),
      ),
    );

  route("GET /v1/nodes/:uid/status", READ_NODES, { params: NodePath, response: { 200: NodeStatusView } })
    .describe("getNodeStatus", "Get the status of a node")
    .handle(async ({ params }) => toNodeStatus(queries, memberOf(queries, params.uid)));
});

function toNodeStatus(queries: Queries, member: Member): Static<typeof NodeStatusView> {
  const facts = factsOf(queries, member.peer);
  return {
    hostname: member.name,
    addr: member.addr,
    role: queries.status().leader === member.peer ? "master" : "slave",
    node_status: livenessOf(queries, member),
    software_version: member.software_version,
    ...omitUnset({
      cores: facts?.static.cpu.cores,
      total_memory: facts?.static.memory_total ?? member.memory_bytes,
      free_ram: facts?.live.memory_free,
    }),
    rack_id: member.rack_id ?? "",
    master_shards: [],
    slave_shards: [],
    node_overbooking_depth: 0,
  };
}
