import { Type, type Static } from "typebox";

import { routesIn } from "#agent/api/http/declare-route.ts";
import type { Queries } from "#agent/api/ports.ts";
import { ownsMemberSlot, membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { READ, READ_NODES, defineRoutes } from "./route-access.ts";
import { hasKnownLeader, livenessOf } from "./member-liveness.ts";
import { memberOf, NodePath } from "./nodes.ts";

const Finding = { result: Type.Boolean(), error: Type.Optional(Type.String()) };
const NodeCheck = Type.Object({ node_uid: Type.Integer(), ...Finding });
/** The cluster health check response. Node uids are strings here, as in the Redis Enterprise samples. */
const ClusterCheck = Type.Object({
  cluster_test_result: Type.Boolean(),
  nodes: Type.Array(Type.Object({ node_uid: Type.String(), ...Finding })),
  /** Muster extension: a cluster-level error that belongs to no node. */
  error: Type.Optional(Type.String()),
});
const PrimaryHealth = Type.Object({ status: Type.Enum(["active", "inactive"]) });

/** Node and cluster health as this agent sees it. Install scripts join the next host only if all checks pass. */
export const checkRoutes = defineRoutes("Nodes", (route, { queries }, app) => {
  const clusterRoute = routesIn(app, "Cluster");
  route("GET /v1/nodes/check", READ_NODES, { response: { 200: Type.Array(NodeCheck) } })
    .describe("checkNodes", "Check all nodes")
    .handle(async () => membersByUid(queries.registry).map((member) => checkNode(queries, member)));

  route("GET /v1/nodes/check/:uid", READ_NODES, { params: NodePath, response: { 200: NodeCheck } })
    .describe("checkNode", "Check one node")
    .handle(async ({ params }) => checkNode(queries, memberOf(queries, params.uid)));

  clusterRoute("GET /v1/cluster/check", READ_NODES, { response: { 200: ClusterCheck } })
    .describe("checkCluster", "Check that every node is active and a leader is known")
    .handle(async () => {
      const nodes = membersByUid(queries.registry)
        .filter((member) => affectsHealth(queries, member))
        .map((member) => checkNode(queries, member));
      const hasLeader = hasKnownLeader(queries);
      return {
        cluster_test_result: hasLeader && nodes.every(({ result }) => result),
        nodes: nodes.map((node) => ({ ...node, node_uid: String(node.node_uid) })),
        ...(hasLeader
          ? {}
          : {
              error:
                "no leader is known; check whether any voters (the nodes that elect the leader) are down",
            }),
      };
    });

  route("GET /v1/local/node/master_healthcheck", READ, { response: { 200: PrimaryHealth } })
    .describe("checkLeader", "Check that this node knows the leader")
    .handle(async () => ({ status: hasKnownLeader(queries) ? ("active" as const) : ("inactive" as const) }));
});

/** Health checks exclude aborted joins: they are cleaned up automatically and must not block the next host. */
function affectsHealth({ membership }: Queries, member: Member): boolean {
  return ownsMemberSlot(member) || membership.view(member.peer).liveness !== "dead";
}

const ERROR_MESSAGES = {
  provisioning: "the node is still joining",
  down: "the node is down or has not reported yet",
} as const;

function checkNode(queries: Queries, member: Member): Static<typeof NodeCheck> {
  const status = livenessOf(queries, member);
  if (status === "active") return { node_uid: member.uid, result: true };
  return { node_uid: member.uid, result: false, error: ERROR_MESSAGES[status] };
}
