import type { EngineReport } from "#shared/model/engines.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";

/** A database of this host that is in a replica set, as it was a moment ago. */
export interface OwnDatabase {
  readonly uuid: string;
  readonly engine: EngineKind;
  /** The uuid of its replica set, and what that is called. */
  readonly replicaset: string;
  readonly setName: string;
  readonly isOff: boolean;
  /** Whether the port of its set waits for replicas. An engine with a quorum of its own reports its promise instead. */
  readonly confirmsAtPort: boolean;
  /** Whether its host is neither drained nor offline. */
  readonly inService: boolean;
  /** Null: it does not answer. */
  readonly report: EngineReport | null;
  /** What it lacks of its master's data, in the unit of its engine; null: nobody knows. */
  readonly lag: number | null;
}

export interface Answer {
  readonly status: 200 | 400 | 404 | 503;
  readonly body: object;
}

interface Wish {
  /** What it may lack at most; null: it does not matter. */
  readonly lagMax: number | null;
  /** Tags that it has to have. There are none. */
  readonly hasTags: boolean;
}

/** What has to hold of a database. "Patroni REST API", health check endpoints. */
const CHECKS: Readonly<Record<string, (database: OwnDatabase, wish: Wish) => boolean>> = {
  primary: isPrimary,
  "read-write": isPrimary,
  leader: isPrimary,
  master: isPrimary,
  replica: isReplica,
  "read-only": (database, wish) => isPrimary(database) || isReplica(database, wish),
  sync: (database, wish) => isReplica(database, wish) && isSafe(database),
  async: (database, wish) => isReplica(database, wish) && !isSafe(database),
  health: isRunning,
  readiness: isRunning,
};

/**
 * Answers `/CHECK` or `/SET/CHECK`. Without a set the only database of the host is meant, without a check whether it takes writes.
 *
 * @param query as in the URL
 */
export function checkHealth(
  path: readonly string[],
  query: Iterable<readonly [string, string]>,
  databases: readonly OwnDatabase[],
): Answer {
  // Whoever hears this answer has it from an agent that works.
  if (path.at(-1) === "liveness") return { status: 200, body: { state: "running" } };
  const wish = wishIn(query);
  if (wish === null) return wrong(400, "lag is a number, or one with kB, MB, GB or TB");
  const [first, second] = path;
  const isWhole = first !== undefined && second === undefined && !Object.hasOwn(CHECKS, first);
  const [set, word = "primary"] = path.length === 2 || isWhole ? [first, second] : [undefined, first];
  const check = Object.hasOwn(CHECKS, word) ? CHECKS[word] : undefined;
  if (check === undefined || path.length > 2)
    return wrong(404, `there is no such check; there are ${Object.keys(CHECKS).join(", ")} and liveness`);
  const meant = databases.filter(
    ({ replicaset, setName }) => set === undefined || set === setName || set === replicaset,
  );
  const [database] = meant;
  if (database === undefined) return wrong(503, "this host has no such database in a replica set");
  if (meant.length > 1)
    return wrong(404, `name the replica set, as in /${database.setName}/${word}: this host has several`);
  return { status: check(database, wish) ? 200 : 503, body: bodyOf(database) };
}

function isRunning({ report }: OwnDatabase): boolean {
  // One that loads its data answers, and refuses all else.
  return report !== null && report.history?.length !== 0;
}

/** A full master still has to be found by those who make room in it. */
function isPrimary(database: OwnDatabase): boolean {
  return isRunning(database) && !database.isOff && database.report?.takesWrites === true;
}

function isReplica(database: OwnDatabase, { lagMax, hasTags }: Wish): boolean {
  const { isOff, inService, report, lag } = database;
  if (!isRunning(database) || report?.takesWrites === true || isOff || !inService || hasTags) return false;
  if (report?.diverged === true) return false;
  return lagMax === null || (lag !== null && lag <= lagMax);
}

function isSafe({ engine, report, confirmsAtPort }: OwnDatabase): boolean {
  return ENGINES[engine].hasQuorum ? report?.promise === "safe" : confirmsAtPort && report?.tls !== true;
}

function bodyOf(database: OwnDatabase): object {
  const { engine, setName, report, lag } = database;
  return {
    state: isRunning(database) ? "running" : report === null ? "stopped" : "starting",
    role: isPrimary(database) ? "primary" : "replica",
    replicaset: setName,
    engine,
    ...(report === null ? {} : { server_version: report.version }),
    ...(lag === null ? {} : { lag, lag_unit: ENGINES[engine].unit }),
  };
}

const UNITS: Readonly<Record<string, number>> = {
  "": 1,
  b: 1,
  kb: 2 ** 10,
  mb: 2 ** 20,
  gb: 2 ** 30,
  tb: 2 ** 40,
};

/** Null: it cannot be read. */
function wishIn(query: Iterable<readonly [string, string]>): Wish | null {
  const wishes = [...query];
  const lag = wishes.find(([name]) => name === "lag")?.[1];
  const [, digits, unit = ""] = /^(\d{1,15})\s*([A-Za-z]*)$/.exec(lag ?? "0") ?? [];
  const factor = UNITS[unit.toLowerCase()];
  if (digits === undefined || factor === undefined) return null;
  const lagMax = lag === undefined ? null : Number(digits) * factor;
  return { lagMax, hasTags: wishes.some(([name]) => name.startsWith("tag_")) };
}

function wrong(status: 400 | 404 | 503, error: string): Answer {
  return { status, body: { error } };
}
