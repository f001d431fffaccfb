import type { FastifyRequest } from "fastify";

import { returns } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { queryFlag } from "./url-query-params.ts";
import { READ_NODES } from "./route-access.ts";
import { requireNode, findNode, nodeNameIn } from "./name-lookup.ts";
import { toNode, NodeView } from "./node-view.ts";
import { currentNodeRoles, type NodeRole, RoleName } from "./node-roles.ts";
import { defineRoutes } from "./register-route.ts";
import { registerTagRoutes } from "./tags.ts";
import { returnsListWithEtag } from "./operation-docs.ts";

/** Node routes. They are served from gossiped state, without querying any host. */
export const nodeRoutes = defineRoutes("Nodes", (route, { queries, jobs, responses }) => {
  const existing = (request: FastifyRequest): Member => requireNode(queries, nodeNameIn(request));
  const roleOf = ({ peer }: Member): NodeRole => currentNodeRoles(queries).get(peer) ?? "regular";

  route("GET /2/nodes", READ_NODES)
    .describe("listNodes", "List nodes", returnsListWithEtag(NodeView))
    .handle((request) => {
      if (queryFlag(request, "bulk")) return responses.withEtag("nodes", request, () => allNodes(queries));
      return nodesByName(queries).map(({ name }) => ({ id: name, name, uri: `/2/nodes/${name}` }));
    });
  route("GET /2/nodes/:node", READ_NODES)
    .describe("getNode", "Get a node", returns(NodeView))
    .handle((request) => {
      const node = existing(request);
      return { ...toNode(queries, node, roleOf(node)), secondary_ip: node.addr };
    });
  route("GET /2/nodes/:node/role", READ_NODES)
    .describe("getNodeRole", "Get a node's role", returns(RoleName))
    .handle((request) => roleOf(existing(request)));

  registerTagRoutes(route, jobs, "Node", {
    read: READ_NODES,
    existing,
    nameIn: nodeNameIn,
    idOf: (request) => findNode(queries, nodeNameIn(request))?.peer ?? nodeNameIn(request),
  });
});

export function allNodes(queries: Queries) {
  const roles = currentNodeRoles(queries);
  return nodesByName(queries).map((node) => toNode(queries, node, roles.get(node.peer) ?? "regular"));
}

export function nodesByName({ registry }: Queries): readonly Member[] {
  return [...registry.members.values()].toSorted((a, b) => byText(a.name, b.name));
}
