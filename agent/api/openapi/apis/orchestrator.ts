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
  about: `Zones, nodes, routers and replica sets, as clients of the Tarantool orchestrator expect. A node is one database on a host.

Changes are staged: databases follow them once \`POST /api/v1/version\` has applied them. Every answer is an envelope with \`status\`, \`error\` and \`data\`.`,
  base: "/api/v1",
  error: object({
    error: object({
      code: described(Integer, "A stable number."),
      message: described(Text, "A stable name, such as `zone_not_found`."),
      details: described(Text, "For people."),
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
    zone: "Id of a zone.",
    node: "Uuid of a node.",
    replicaset: "Uuid of a replica set.",
    version: "Number of a version.",
  },
  chapters: {
    Zones: "Where nodes are, and how far from each other.",
    Nodes: "Hosts announce their databases; one is used once it is registered.",
    "Replica sets":
      "Nodes with the same data, of which one takes writes. With the `promise` `safe` a write is answered once a majority has it.",
    Configuration: "Numbered versions of all of the above.",
  },
};
