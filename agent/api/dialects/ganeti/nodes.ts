import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import type { ResponseCache } from "#agent/api/http/response-cache.ts";
import type { Jobs, Queries } from "#agent/api/ports.ts";
import { byText } from "#shared/lib/canonical-order.ts";
import { hostLoads } from "#shared/registry/queries/instances.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { queryFlag } from "./query-params.ts";
import { READ_NODES } from "./route-access.ts";
import { requireNode, findNode, nodeNameIn } from "./name-lookup.ts";
import { toNode } from "./node-view.ts";
import { currentNodeRoles, type NodeRole } from "./node-roles.ts";
import { serve } from "./register-route.ts";
import { registerTagWrites } from "./tags.ts";

interface Deps {
  readonly queries: Queries;
  readonly jobs: Jobs;
  readonly responses: ResponseCache;
}

/** Node routes. They are served from gossiped state, without querying any host. */
export const nodeRoutes: FastifyPluginAsync<Deps> = async (app, { queries, jobs, responses }) => {
  const url = "/2/nodes/:node";
  const existing = (request: FastifyRequest): Member => requireNode(queries, nodeNameIn(request));
  const roleOf = ({ peer }: Member): NodeRole => currentNodeRoles(queries).get(peer) ?? "regular";

  serve(app, { method: "GET", url: "/2/nodes", config: READ_NODES }, (request) => {
    if (queryFlag(request, "bulk")) return responses.withEtag("nodes", request, () => allNodes(queries));
    return nodesByName(queries).map(({ name }) => ({ id: name, name, uri: `/2/nodes/${name}` }));
  });
  serve(app, { method: "GET", url, config: READ_NODES }, (request) => {
    const node = existing(request);
    const load = hostLoads(queries.registry).get(node.peer);
    return { ...toNode(queries, node, roleOf(node), load), secondary_ip: node.addr };
  });
  serve(app, { method: "GET", url: `${url}/role`, config: READ_NODES }, (request) =>
    roleOf(existing(request)),
  );
  serve(
    app,
    { method: "GET", url: `${url}/tags`, config: READ_NODES },
    (request) => existing(request).tags ?? [],
  );
  registerTagWrites(app, jobs, `${url}/tags`, (request) => {
    const name = nodeNameIn(request);
    return { kind: "node", of: "member", name, id: findNode(queries, name)?.peer ?? name };
  });
};

export function allNodes(queries: Queries) {
  const roles = currentNodeRoles(queries);
  const loads = hostLoads(queries.registry);
  return nodesByName(queries).map((node) =>
    toNode(queries, node, roles.get(node.peer) ?? "regular", loads.get(node.peer)),
  );
}

function nodesByName({ registry }: Queries): readonly Member[] {
  return [...registry.members.values()].toSorted((a, b) => byText(a.name, b.name));
}
