import type { FastifyContextConfig } from "fastify";

import { CHANGES_REGISTRY, READS_REGISTRY, type ResponseSource } from "#agent/api/http/access-control.ts";
import { routePlugin } from "#agent/api/http/declare-route.ts";
import type { ApiDeps } from "#agent/api/ports.ts";
import { STAGED_TOPICS } from "#shared/registry/tables.ts";

export const defineRoutes = routePlugin<Pick<ApiDeps, "commands" | "queries">>;

export const READ = { dialect: "orchestrator", gate: READS_REGISTRY } as const;
export const WRITE: FastifyContextConfig = { dialect: "orchestrator", gate: CHANGES_REGISTRY };
export const OPERATE: FastifyContextConfig = { ...WRITE, gate: { ...CHANGES_REGISTRY, auth: "operate" } };

const shows = (source: ResponseSource): FastifyContextConfig => ({ ...READ, shows: source });

export const READ_ZONES = shows({ topics: ["zones"] });
export const READ_ZONE = shows({ record: { topic: "zones", param: "zone" } });
export const READ_WEIGHTS = shows({ topics: ["weights"] });
export const READ_NODES = shows({ topics: ["nodes"] });
export const READ_NODE = shows({ record: { topic: "nodes", param: "node" } });
/** Detected nodes are members whose node is not registered yet. */
export const READ_DETECTED = shows({ topics: ["members", "nodes"] });
export const READ_ROUTERS = shows({ topics: ["routers"] });
export const READ_REPLICA_SETS = shows({
  topics: ["replicaSets", "nodes"],
  target: ({ replicaset = "" }) => ({ topic: "replicaSets", id: replicaset }),
});
/** Status responses have live data: database node health is not in the registry. */
export const READ_STATUS = shows({
  topics: ["replicaSets", "routers", "nodes", "members", "masters"],
  hasLiveData: true,
});
export const READ_NODE_HEALTH = shows({ topics: ["nodes", "members"], hasLiveData: true });
export const READ_SHARDING_STATUS = shows({ topics: ["configVersions", "masters"], hasLiveData: true });
export const READ_VERSIONS = shows({ topics: ["configVersions"] });
const STAGED = [...STAGED_TOPICS, "configVersions"] as const;
export const READ_STAGED = shows({ topics: STAGED });
export const READ_SHARDING = shows({ topics: STAGED, target: () => ({ topic: "shardings", id: "" }) });
