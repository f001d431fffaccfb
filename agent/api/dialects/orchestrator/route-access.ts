import {
  CHANGES_REGISTRY,
  READS_REGISTRY,
  type Gate,
  type ResponseSource,
} from "#agent/api/http/access-control.ts";

interface RouteConfig {
  readonly dialect: "orchestrator";
  readonly gate: Gate;
  readonly shows?: ResponseSource;
}

export const READ: RouteConfig = { dialect: "orchestrator", gate: READS_REGISTRY };
export const WRITE: RouteConfig = { dialect: "orchestrator", gate: CHANGES_REGISTRY };

const shows = (source: ResponseSource): RouteConfig => ({ ...READ, shows: source });

export const READ_ZONES = shows({ topics: ["zones"] });
export const READ_ZONE = shows({ record: { topic: "zones", param: "zone" } });
export const READ_WEIGHTS = shows({ topics: ["weights"] });
export const READ_NODES = shows({ topics: ["nodes"] });
export const READ_NODE = shows({ record: { topic: "nodes", param: "node" } });
/** Detected nodes are members whose node is not registered yet. */
export const READ_DETECTED = shows({ topics: ["members", "nodes"] });
export const READ_ROUTERS = shows({ topics: ["routers"] });
export const READ_REPLICA_SETS = shows({ topics: ["replicaSets", "nodes"] });
/** Node health is not in the registry. */
export const READ_STATUS = shows({
  topics: ["replicaSets", "routers", "nodes", "members", "masters"],
  hasLiveData: true,
});
export const READ_NODE_HEALTH = shows({ topics: ["nodes", "members"], hasLiveData: true });
export const READ_VERSIONS = shows({ topics: ["configVersions"] });
/** All topics that a configuration version snapshots. */
export const READ_STAGED = shows({
  topics: ["zones", "weights", "nodes", "replicaSets", "routers", "shardings", "configVersions"],
});
