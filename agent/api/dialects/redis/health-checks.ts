import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import { Type, type Static } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import { ownsMemberSlot, membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import type { RedisDeps } from "./deps.ts";
import { READ, READ_NODES } from "./route-access.ts";
import { hasKnownLeader, livenessOf } from "./liveness.ts";
import { memberOf, NodePath } from "./nodes.ts";

const Finding = { result: Type.Boolean(), error: Type.Optional(Type.String()) };
const NodeCheck = Type.Object({ node_uid: Type.Integer(), ...Finding });
/** Uids are strings here, as in the Redis Enterprise samples. */
const ClusterCheck = Type.Object({
  cluster_test_result: Type.Boolean(),
  nodes: Type.Array(Type.Object({ node_uid: Type.String(), ...Finding })),
  /** Muster extension: a cluster-level error that belongs to no node. */
  error: Type.Optional(Type.String()),
});
const PrimaryHealth = Type.Object({ status: Type.Enum(["active", "inactive"]) });

/** Node and cluster health as this agent sees it. Install scripts join the next host only if all checks pass. */
export const checkRoutes: FastifyPluginAsyncTypebox<RedisDeps> = async (app, { queries }) => {
  const all = { response: { 200: Type.Array(NodeCheck) } };
  app.get("/v1/nodes/check", { schema: all, config: READ_NODES }, async () =>
    membersByUid(queries.registry).map((member) => checkNode(queries, member)),
  );

  const one = { params: NodePath, response: { 200: NodeCheck } };
  app.get("/v1/nodes/check/:uid", { schema: one, config: READ_NODES }, async ({ params }) =>
    checkNode(queries, memberOf(queries, params.uid)),
  );

  const cluster = { response: { 200: ClusterCheck } };
  app.get("/v1/cluster/check", { schema: cluster, config: READ_NODES }, async () => {
    const nodes = membersByUid(queries.registry)
      .filter((member) => affectsHealth(queries, member))
      .map((member) => checkNode(queries, member));
    const hasLeader = hasKnownLeader(queries);
    return {
      cluster_test_result: hasLeader && nodes.every(({ result }) => result),
      nodes: nodes.map((node) => ({ ...node, node_uid: String(node.node_uid) })),
      ...(hasLeader ? {} : { error: "no leader is known; look for voters that are down" }),
    };
  });

  const primary = { response: { 200: PrimaryHealth } };
  app.get("/v1/local/node/master_healthcheck", { schema: primary, config: READ }, async () => ({
    status: hasKnownLeader(queries) ? ("active" as const) : ("inactive" as const),
  }));
};

/** Excludes aborted joins: they are cleaned up automatically and must not block the next host. */
function affectsHealth({ membership }: Queries, member: Member): boolean {
  return ownsMemberSlot(member) || membership.view(member.peer).liveness !== "dead";
}

const ERROR_MESSAGES = {
  provisioning: "the node is still joining",
  down: "the node is down or was not heard of yet",
} as const;

function checkNode(queries: Queries, member: Member): Static<typeof NodeCheck> {
  const status = livenessOf(queries, member);
  if (status === "active") return { node_uid: member.uid, result: true };
  return { node_uid: member.uid, result: false, error: ERROR_MESSAGES[status] };
}
