import { SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC, type Topic } from "#shared/registry/tables.ts";

export interface RefreshTriggers {
  readonly topics: readonly Topic[];
  /** Refresh the watched URL on gossip and membership updates. Not for responses that query hosts. */
  readonly gossip?: true;
  /** Refresh when the watched agent logs a line. */
  readonly logged?: true;
  /** The response contains a password for administrators. Each gets their own, so the audit log names them. */
  readonly hasSecret?: true;
  /** Unconditional refresh interval, for values that change without an event. */
  readonly everyMs: number;
}

const DATABASES: readonly Topic[] = ["replicaSets", "masters", "configVersions", "jobs", "members"];
const SERVICES: RefreshTriggers = { topics: ["serviceClusters", "members"], gossip: true, everyMs: 5000 };
const INSTANCES: RefreshTriggers = { topics: ["instances", "jobs", "members"], gossip: true, everyMs: 5000 };
const SCALING_GROUPS: RefreshTriggers = {
  ...INSTANCES,
  topics: [SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC, "policies", "instances", "members"],
};

/**
 * URLs that a stream may watch; `*` matches a name. Clients with the same role share a response, so a route must not
 * depend on the user beyond the role, block, or have side effects.
 */
const WATCHABLE: Readonly<Record<string, RefreshTriggers>> = {
  "/muster/v1/status": { topics: ["cluster", "members"], everyMs: 5000 },
  "/muster/v1/hosts/*": { topics: ["members"], gossip: true, everyMs: 5000 },
  "/muster/v1/hosts/*/changes": { topics: ["members"], gossip: true, everyMs: 60_000 },
  // Host metric history is refreshed at the hosts' sampling interval.
  "/muster/v1/hosts/*/curves": { topics: [], everyMs: 10_000 },
  "/muster/v1/hosts/*/round-trips": { topics: ["members"], everyMs: 5000 },
  // This route queries every host that runs a database.
  "/muster/v1/databases": { topics: DATABASES, everyMs: 5000 },
  "/muster/v1/databases/sets/*": { topics: DATABASES, hasSecret: true, everyMs: 2000 },
  "/api/v1/sharding/status": { topics: ["configVersions", "masters"], everyMs: 5000 },
  "/muster/v1/services": SERVICES,
  "/muster/v1/service-clusters": SERVICES,
  "/muster/v1/instances": INSTANCES,
  "/muster/v1/instances/*": INSTANCES,
  "/muster/v1/instances/*/usage": { topics: ["instances"], everyMs: 5000 },
  "/muster/v1/volumes": { ...INSTANCES, topics: ["volumes", "instances", "tasks", "members"] },
  "/muster/v1/elastic-clusters": SCALING_GROUPS,
  "/muster/v1/elastic-clusters/*": SCALING_GROUPS,
  "/muster/v1/elastic-clusters/*/sizes": {
    topics: [SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC],
    everyMs: 10_000,
  },
  // This route queries every host.
  "/muster/v1/elastic-clusters/*/metrics": { topics: [], everyMs: 5000 },
  "/muster/v1/runs/*/log?lines=100": { topics: ["runs"], everyMs: 3000 },
  "/muster/v1/logs/*?kind=agent&host=*&lines=100": { topics: [], logged: true, everyMs: 10_000 },
  "/muster/v1/logs/*?kind=database&host=*&lines=100": { topics: [], everyMs: 3000 },
  "/muster/v1/logs/*?kind=instance&host=*&lines=100": { topics: [], everyMs: 3000 },
};

/** A URL-encoded path segment other than `.` and `..`, which would reach another route. */
const NAME = String.raw`(?!(?:\.|%2[eE]){1,2}(?:[/?]|$))[\w.~!*'()%-]{1,768}`;
const PATTERNS = Object.entries(WATCHABLE).map(
  ([path, triggers]) =>
    [new RegExp(`^${path.replace("?", "\\?").replaceAll("*", () => NAME)}$`), triggers] as const,
);

/** Returns what triggers a refresh of a watched URL, or null if the URL cannot be watched. */
export function refreshTriggersOf(url: string): RefreshTriggers | null {
  return PATTERNS.find(([pattern]) => pattern.test(url))?.[1] ?? null;
}
