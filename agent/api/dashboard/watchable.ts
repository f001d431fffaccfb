import type { Topic } from "#shared/registry/tables.ts";

/** When the answer to a path is made anew. */
export interface Occasions {
  /** When these change in the registry. */
  readonly topics: readonly Topic[];
  /** When a host tells something new of itself, comes or goes. Not for answers that hosts have to be asked for. */
  readonly gossip?: true;
  /** When the agent whose log it is has a new line. */
  readonly logged?: true;
  /** An administrator's response has a password. Administrators do not share it, so that the audit names each of them. */
  readonly hasSecret?: true;
  /** After so long in any case, for figures that no event tells of. Milliseconds. */
  readonly everyMs: number;
}

const DATABASES: readonly Topic[] = ["replicaSets", "masters", "configVersions", "jobs", "members"];
const SERVICES: Occasions = { topics: ["serviceClusters", "members"], gossip: true, everyMs: 5000 };
const INSTANCES: Occasions = { topics: ["instances", "jobs", "members"], gossip: true, everyMs: 5000 };

/**
 * All that a stream may watch; `*` is a name. Readers with the same role share an answer, so none may depend on more than the role, and
 * none may wait or change anything.
 */
const WATCHABLE: Readonly<Record<string, Occasions>> = {
  "/muster/v1/status": { topics: ["cluster", "members"], everyMs: 5000 },
  "/muster/v1/hosts/*": { topics: ["members"], gossip: true, everyMs: 5000 },
  "/muster/v1/hosts/*/changes": { topics: ["members"], gossip: true, everyMs: 60_000 },
  // As often as a host measures itself.
  "/muster/v1/hosts/*/curves": { topics: [], everyMs: 10_000 },
  "/muster/v1/hosts/*/round-trips": { topics: ["members"], everyMs: 5000 },
  // Asks every host that has one.
  "/muster/v1/databases": { topics: DATABASES, everyMs: 5000 },
  "/muster/v1/databases/sets/*": { topics: DATABASES, hasSecret: true, everyMs: 2000 },
  "/muster/v1/services": SERVICES,
  "/muster/v1/service-clusters": SERVICES,
  "/2/instances?bulk=1": INSTANCES,
  "/2/instances/*": INSTANCES,
  "/muster/v1/instances/*/usage": { topics: ["instances"], everyMs: 5000 },
  "/muster/v1/elastic-clusters/*/sizes": { topics: ["elasticClusters", "elasticNodes"], everyMs: 10_000 },
  "/muster/v1/logs/*?kind=agent&host=*&lines=100": { topics: [], logged: true, everyMs: 10_000 },
  "/muster/v1/logs/*?kind=database&host=*&lines=100": { topics: [], everyMs: 3000 },
  "/muster/v1/logs/*?kind=instance&host=*&lines=100": { topics: [], everyMs: 3000 },
};

/** As encodeURIComponent writes it, and not one of the steps `.` and `..`, which would lead to another route. */
const NAME = String.raw`(?!(?:\.|%2[eE]){1,2}(?:[/?]|$))[\w.~!*'()%-]{1,768}`;
const PATTERNS = Object.entries(WATCHABLE).map(
  ([path, occasions]) =>
    [new RegExp(`^${path.replace("?", "\\?").replaceAll("*", () => NAME)}$`), occasions] as const,
);

/** Null: it cannot be watched. */
export function occasionsOf(url: string): Occasions | null {
  return PATTERNS.find(([pattern]) => pattern.test(url))?.[1] ?? null;
}
