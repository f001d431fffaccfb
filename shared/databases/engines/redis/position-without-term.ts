import type { DataPosition, ReportedReplica } from "#shared/databases/engines/logic-interface.ts";
import type { ReportOf } from "#shared/model/engine-status.ts";
import { OFFSET_COMPARATOR, shareHistory } from "#shared/model/replication-positions.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";

type Positioned = ReportedReplica<ReportOf<"redis">> & DataPosition;

const { progress, reaches } = OFFSET_COMPARATOR;

/** Data timestamps closer than this count as simultaneous, to allow for clock skew. */
const SAME_TIME_MS = 5000;
/** Maximum ratio of write confirmation traffic to writes. That traffic advances offsets but is not stored. */
const CONFIRMATION_OVERHEAD_MAX = 8;
/** Margin for commands that are in a data file but were not replicated. */
const UNSENT_BYTES = 100;

/** Estimates the position of Redis data whose directory records no term, as those from before version 0.4.0. */
export function estimate(
  one: Positioned,
  all: readonly Positioned[],
  primary: Primary,
): Partial<DataPosition> {
  const { began, former, writer } = primary;
  const { position, restored, atMost, dataAt = Infinity } = one.report;
  // A position recorded before a restart may predate the last primary.
  const mayHaveFollowed =
    (restored === true || !one.isExact) && (one.node !== began?.after || one.node === former);
  const isDeposed =
    began !== undefined && !mayHaveFollowed && !shareHistory(OFFSET_COMPARATOR, position, began.at);
  const limit = isDeposed ? progress(began.at) - 1 : Infinity;
  const beyond = atMost === undefined ? Infinity : progress(atMost) - one.offset;
  const isOutdated = all.some(
    ({ offset, report }) =>
      (report.dataAt ?? 0) - dataAt > SAME_TIME_MS ||
      offset > one.offset + CONFIRMATION_OVERHEAD_MAX * beyond,
  );
  const isSource = !one.isExact && one.node === (writer?.node ?? former) && !isOutdated;
  const running = all.filter(({ report, isExact }) => isExact && report.restored !== true);
  let end = Math.min(one.end - (one.isExact || atMost === undefined ? 0 : UNSENT_BYTES), limit);
  // Without a file size to go by, replicas that kept running come first, and then the last primary.
  if (atMost === undefined && !one.isExact) {
    if (running.some(({ report }) => !reaches(position, report.position))) end = 0;
    else if (isSource) end = Number.MAX_SAFE_INTEGER;
  }
  return { term: 0, isTermExact: true, offset: Math.min(one.offset, limit), end, isSource };
}
