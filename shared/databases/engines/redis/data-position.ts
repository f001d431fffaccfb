import type { DataPosition, ReportedReplica } from "#shared/databases/engines/logic-interface.ts";
import type { ReportOf } from "#shared/model/engine-status.ts";
import { OFFSET_COMPARATOR, shareHistory } from "#shared/model/replication-positions.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { estimate } from "./position-without-term.ts";
import { allowsPartialSync, PING_BYTES, SELECT_BYTES, UNWRITTEN_BYTES } from "./replication-stream.ts";

type Report = ReportOf<"redis">;
type Positioned = ReportedReplica<Report> & DataPosition;

const { progress, reaches } = OFFSET_COMPARATOR;

export function withPositions<R extends ReportedReplica<Report>>(
  replicas: readonly R[],
  primary: Primary,
): (R & DataPosition)[] {
  const all = replicas.map((one) => ({ ...one, ...positionOf(one.report) }));
  const lacksTerm = all.some(({ report }) => report.epoch === undefined);
  return all.map((one) => ({ ...one, ...(lacksTerm ? estimate : refine)(one, all, primary) }));
}

/** Redis counts no offset after a restart, until a replica connects. */
export function isPositionExact({ restored, isAll, position }: Report): boolean {
  return restored === true ? isAll === true : progress(position) > 0;
}

/** Whether a replica has writes beyond the point where its primary's term began. */
export function hasDiverged({ position }: Report, { forkedAt }: Report): boolean {
  if (forkedAt === undefined || !reaches(position, forkedAt)) return false;
  const surplus = progress(position) - progress(forkedAt);
  // A former primary goes on sending pings, which advance the offset too.
  return surplus > UNWRITTEN_BYTES || surplus % PING_BYTES !== 0;
}

export function canSyncPartially(replica: Report, primary: Report): boolean {
  return replica.backlogFrom !== undefined && allowsPartialSync(primary, replica.position);
}

function positionOf(report: Report): DataPosition {
  const { epoch, atMost } = report;
  const offset = progress(report.position);
  const isExact = isPositionExact(report);
  const end = isExact || atMost === undefined ? offset : progress(atMost) - UNWRITTEN_BYTES - SELECT_BYTES;
  const { term = 0, isExact: isTermExact = true, isSource = false } = epoch ?? {};
  // A Redis that restarts before its config enables a new append-only file loads another file, whose end is unknown.
  return { term, isTermExact, offset, isExact, end, isBounded: isExact || atMost !== undefined, isSource };
}

/** Corrects a position with what the other replicas know. */
function refine(one: Positioned, all: readonly Positioned[], { writer }: Primary): Partial<DataPosition> {
  const related = all.filter(({ report }) =>
    shareHistory(OFFSET_COMPARATOR, report.position, one.report.position),
  );
  const term = Math.max(one.term, ...related.filter(({ end }) => end <= one.end).map((other) => other.term));
  // A primary that is back with an old copy of its disk stored less after its offset than a replica did.
  const isOutdated = related.some(({ report: { stored } }) => {
    return (
      one.isBounded &&
      stored !== undefined &&
      stored.after >= one.offset &&
      stored.bytes > one.end - one.offset + UNWRITTEN_BYTES
    );
  });
  return { term, isSource: one.isSource && term >= (writer?.term ?? 0) && !isOutdated };
}
