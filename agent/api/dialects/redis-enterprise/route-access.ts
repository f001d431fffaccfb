import type { FastifyContextConfig } from "fastify";

import {
  type ResponseSource,
  CHANGES_CLUSTER,
  CHANGES_REGISTRY,
  READS_REGISTRY,
  type Gate,
} from "#agent/api/http/access-control.ts";
import { routePlugin } from "#agent/api/http/declare-route.ts";
import { userTarget } from "#agent/api/http/user-changes.ts";

import type { RedisDeps } from "./route-dependencies.ts";

export const defineRoutes = routePlugin<RedisDeps>;

const dialect = "redis";

/** The minimum access for any read, including getting a 404. */
export const READ = { dialect, gate: READS_REGISTRY } as const satisfies FastifyContextConfig;
export const WRITE = { dialect, gate: CHANGES_REGISTRY } as const satisfies FastifyContextConfig;

export const WRITE_CLUSTER: FastifyContextConfig = { dialect, gate: CHANGES_CLUSTER };

/** Bootstrap status is public until a cluster exists; any credentials are ignored until then. */
export const BOOTSTRAP_STATUS: Gate = {
  before: "any",
  auth: "once_member",
  needs: "nothing",
  allowsOpenStatus: true,
};
export const BOOTSTRAP_START: FastifyContextConfig = {
  dialect,
  gate: { before: "any", auth: "once_member", needs: "nothing", callers: "bootstrap" },
};

const shows = (source: ResponseSource): FastifyContextConfig => ({ ...READ, shows: source });

// Node responses have live data: liveness, leadership and host inventory are not in the registry.
export const READ_NODES = shows({ topics: ["members"], hasLiveData: true });
/** The response includes this agent's ports, which are not in the registry. */
export const READ_CLUSTER = shows({ topics: ["cluster"], hasLiveData: true });
export const READ_SETTINGS = shows({ topics: ["cluster"] });
export const READ_USERS = shows({ topics: ["users"] });
export const READ_USER = shows({
  topics: ["users"],
  target: ({ uid = "" }, state) => userTarget(state, uid),
});
/** Running actions and reachable endpoints are not part of a database's records. */
export const READ_BDBS = shows({
  topics: ["replicaSets", "nodes", "configVersions", "masters", "members", "jobs"],
  hasLiveData: true,
});
export const READ_ACTIONS = shows({ topics: ["jobs"], hasLiveData: true });
