import type { EngineReport } from "#shared/model/engine-status.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { flawOf, isLoading, whyNotReady } from "./ha/readiness.ts";

/** Recent status of a database on this host that belongs to a replica set. */
export interface LocalDatabaseStatus {
  readonly uuid: string;
  readonly engine: EngineKind;
  readonly replicaset: string;
  readonly setName: string;
  readonly isOff: boolean;
  /** Whether the proxy port waits for replicas. An engine with its own quorum reports its durability mode. */
  readonly confirmsAtPort: boolean;
  /** Whether the host is neither drained nor offline. */
  readonly inService: boolean;
  /** The database's status report; null if it is unresponsive. */
  readonly report: EngineReport | null;
  /** Replication lag in the engine's unit, or null if unknown. */
  readonly lag: number | null;
}

export interface HealthResponse {
  readonly status: 200 | 400 | 404 | 503;
  readonly body: object;
}

interface CheckParams {
  /** Maximum allowed replication lag, or null for no limit. */
  readonly lagMax: number | null;
  /** Whether the health check's query requires tags. Databases have none, so replica checks then fail. */
  readonly hasTags: boolean;
}

/** The condition behind each health check endpoint, following the "Patroni REST API". */
const CHECKS: Readonly<Record<string, (database: LocalDatabaseStatus, params: CheckParams) => boolean>> = {
  primary: isPrimary,
  "read-write": isPrimary,
  leader: isPrimary,
  master: isPrimary,
  replica: isReplica,
  "read-only": (database, params) => isPrimary(database) || isReplica(database, params),
  sync: (database, params) => isReplica(database, params) && isSafe(database),
  async: (database, params) => isReplica(database, params) && !isSafe(database),
  health: isRunning,
  readiness: isRunning,
};

/** Serves the health checks `/CHECK` and `/SET/CHECK`. Defaults: the host's only database, and `primary`. */
export function checkHealth(
  path: readonly string[],
  query: Iterable<readonly [string, string]>,
  databases: readonly LocalDatabaseStatus[],
): HealthResponse {
  // Responding at all proves that the agent is alive.
  if (path.at(-1) === "liveness") return { status: 200, body: { state: "running" } };
  const params = parseCheckParams(query);
  if (params === null)
    return errorResponse(400, "lag must be a number, optionally followed by kB, MB, GB or TB");
  const [first, second] = path;
  const isSetNameOnly = first !== undefined && second === undefined && !Object.hasOwn(CHECKS, first);
  const [set, word = "primary"] = path.length === 2 || isSetNameOnly ? [first, second] : [undefined, first];
  const check = Object.hasOwn(CHECKS, word) ? CHECKS[word] : undefined;
  if (check === undefined || path.length > 2)
    return errorResponse(
      404,
      `unknown health check; valid checks are ${Object.keys(CHECKS).join(", ")} and liveness`,
    );
  const matching = databases.filter(
    ({ replicaset, setName }) => set === undefined || set === setName || set === replicaset,
  );
  const [database] = matching;
  if (database === undefined) return errorResponse(503, "this host has no replica of the requested database");
  if (matching.length > 1)
    return errorResponse(
      404,
      `this host has several replica sets; specify one, as in /${database.setName}/${word}`,
    );
  return { status: check(database, params) ? 200 : 503, body: bodyOf(database) };
}

function isRunning({ report }: LocalDatabaseStatus): boolean {
  // A database that is still loading reports its status but refuses other requests.
  return report !== null && !isLoading(report);
}

/** A full primary still passes the `primary` health check, so that clients can reach it to free space. */
function isPrimary(database: LocalDatabaseStatus): boolean {
  return isRunning(database) && !database.isOff && database.report?.takesWrites === true;
}

function isReplica(database: LocalDatabaseStatus, { lagMax, hasTags }: CheckParams): boolean {
  const { isOff, inService, report, lag } = database;
  if (!isRunning(database) || report?.takesWrites === true || isOff || !inService || hasTags) return false;
  if (report !== null && flawOf(report) !== null) return false;
  if (report?.diverged === true || whyNotReady(report)?.state === "syncing") return false;
  return lagMax === null || (lag !== null && lag <= lagMax);
}

function isSafe({ engine, report, confirmsAtPort }: LocalDatabaseStatus): boolean {
  return ENGINES[engine].hasQuorum ? report?.promise === "safe" : confirmsAtPort && report?.tls !== true;
}

function bodyOf(database: LocalDatabaseStatus): object {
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

/** Parses a health check's query parameters. Returns null if `lag` is malformed. */
function parseCheckParams(query: Iterable<readonly [string, string]>): CheckParams | null {
  const entries = [...query];
  const lag = entries.find(([name]) => name === "lag")?.[1];
  const [, digits, unit = ""] = /^(\d{1,15})\s*([A-Za-z]*)$/.exec(lag ?? "0") ?? [];
  const factor = UNITS[unit.toLowerCase()];
  if (digits === undefined || factor === undefined) return null;
  const lagMax = lag === undefined ? null : Number(digits) * factor;
  return { lagMax, hasTags: entries.some(([name]) => name.startsWith("tag_")) };
}

function errorResponse(status: 400 | 404 | 503, error: string): HealthResponse {
  return { status, body: { error } };
}
