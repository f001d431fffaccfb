import { Type } from "typebox";

import { RouterView, StorageView } from "#agent/api/dialects/tarantool-orchestrator/cluster-status.ts";
import { ShardingView } from "#agent/api/dialects/tarantool-orchestrator/sharding.ts";
import {
  ConfigurationView,
  NodeView,
  ReplicaView,
} from "#agent/api/dialects/tarantool-orchestrator/response-views.ts";
import type { ApiDescription } from "#agent/api/openapi/api-description-types.ts";
import { described, Integer, object, Text } from "#agent/api/openapi/operation.ts";
import { NewZone, ZoneWeights } from "#shared/contract/tarantool-orchestrator.ts";

export const ORCHESTRATOR: ApiDescription = {
  title: "muster's orchestrator API",
  about: `Manages zones, nodes, routers and replica sets for clients of the Tarantool orchestrator. A node is one database process on a host.

Topology changes are staged: they take effect once \`POST /api/v1/version\` has applied them. Every response is an envelope with \`status\`, \`error\` and \`data\`.`,
  base: "/api/v1",
  error: object({
    error: object({
      code: described(Integer, "A stable error number."),
      message: described(Text, "A stable error name, such as `zone_not_found`."),
      details: described(Text, "A human-readable explanation."),
    }),
    data: object({}),
    status: Type.Literal(false),
  }),
  named: {
    Zone: NewZone,
    Weights: ZoneWeights,
    Node: NodeView,
    Replica: ReplicaView,
    Storage: StorageView,
    Router: RouterView,
    Configuration: ConfigurationView,
    Sharding: ShardingView,
  },
  pathParams: {
    zone: "ID of a zone.",
    node: "UUID of a node.",
    replicaset: "UUID of a replica set.",
    version: "Number of a topology version.",
  },
  chapters: {
    Zones: "The locations of nodes, and the distances between them.",
    Nodes: "Hosts announce their database nodes. A node must be registered before it can be used.",
    "Replica sets":
      "Nodes with the same data, one of which is the primary. With durability `safe` (the field `promise`), a write is acknowledged once a quorum of replicas has it.",
    Configuration: "Numbered versions of the topology: zones, nodes and replica sets.",
  },
};
