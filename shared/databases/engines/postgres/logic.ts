import type { EngineLogic } from "#shared/databases/engines/logic-interface.ts";
import { POSTGRES_OPTIONS, postgresOptionsOf } from "#shared/model/postgres-options.ts";
import { CONSOLE_USER } from "./access.ts";
import { ADMIN_DATABASE } from "./server-settings.ts";
import { STATISTICS } from "./statement-statistics.ts";
import { splitWalPosition } from "./timelines.ts";
import { POSTGRES_DUMPS } from "./transfer/sql-dumps.ts";

export const POSTGRES_LOGIC: EngineLogic = {
  // Timelines rise with the terms, and a server reports its position only once it has read all its WAL.
  withPositions: (replicas) =>
    replicas.map((one) => {
      const { timeline: term, lsn: offset } = splitWalPosition(one.report.position);
      const exact = { isTermExact: true, isExact: true, isBounded: true, isSource: false };
      return { ...one, term, offset, end: offset, ...exact };
    }),
  isPositionExact: () => true,
  // The driver detects this itself, and retains the WAL that it rewinds.
  hasDiverged: () => false,
  canSyncPartially: () => false,
  canRead: (reader, writer) => {
    const majors = [reader, writer].map(({ version }) => majorOf(version));
    return majors.some(Number.isNaN) || majors[0] === majors[1];
  },
  // PostgreSQL serves its replicas from its files.
  replicaBufferBytes: () => 0,
  sqlDumps: POSTGRES_DUMPS,
  consoleLogin: { name: CONSOLE_USER, fallbackDbname: ADMIN_DATABASE },
  // Only the server knows which parameters need a restart. The rolling restart skips the replicas that report none.
  restartOptionsIn: (options = {}) =>
    Object.keys(options)
      .filter(
        (name) =>
          name === POSTGRES_OPTIONS.memory ||
          !name.startsWith("muster.") ||
          (name === POSTGRES_OPTIONS.extensions &&
            postgresOptionsOf(options).extensions.includes(STATISTICS)),
      )
      .map((name) => ({ name, needsAllReplicas: false })),
};

/** NaN if the text has no version. */
export function majorOf(version: string): number {
  return Number.parseInt(version, 10);
}
