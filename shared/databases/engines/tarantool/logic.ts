import type {
  DataPosition,
  EngineLogic,
  ReportedReplica,
} from "#shared/databases/engines/logic-interface.ts";
import { seriesOf } from "#shared/databases/engines/release-series.ts";
import type { ReportOf } from "#shared/model/engine-status.ts";
import { VCLOCK_COMPARATOR } from "#shared/model/replication-positions.ts";

export const TARANTOOL_LOGIC: EngineLogic = {
  withPositions,
  isPositionExact: () => true,
  // The driver detects this itself.
  hasDiverged: () => false,
  // A report does not say which logs the primary still has.
  canSyncPartially: () => false,
  canRead: (reader, writer) => !(seriesOf(writer.version) > seriesOf(reader.version)),
  // Tarantool serves its replicas from its files.
  replicaBufferBytes: () => 0,
  sqlDumps: null,
  restartOptionsIn: () => [],
};

/** Tarantool replicates its terms and keeps its position in a crash. Terms count only if every replica reports one. */
function withPositions<R extends ReportedReplica<ReportOf<"tarantool">>>(
  replicas: readonly R[],
): (R & DataPosition)[] {
  const hasTerms = replicas.every(({ report }) => report.turn !== undefined);
  return replicas.map((one) => {
    const offset = VCLOCK_COMPARATOR.progress(one.report.position);
    const term = hasTerms ? (one.report.turn ?? 0) : 0;
    return {
      ...one,
      term,
      isTermExact: true,
      offset,
      isExact: true,
      end: offset,
      isBounded: true,
      isSource: false,
    };
  });
}
