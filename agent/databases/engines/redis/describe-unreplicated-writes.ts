import type { Position } from "#agent/databases/engines/engine-interface.ts";
import {
  historiesOf,
  isAtOrAfter,
  positionOf,
  splitPosition,
  type Info,
  type StartupPosition,
} from "./parse-info.ts";

/** A fenced Redis that previously accepted writes. */
interface FormerPrimary {
  readonly info: Info;
  /** The replication position loaded at startup, if Redis has received no data since. */
  readonly start: StartupPosition | null;
  readonly fencedAt: { readonly position: Position; readonly runId: string } | null;
}

/**
 * Describes the writes that a former primary may have beyond `from`, where the new primary started. Returns null if
 * there are none.
 *
 * @param isIdleAfter Checks that nothing was written after a position.
 */
export async function describeUnreplicatedWrites(
  { info, start, fencedAt }: FormerPrimary,
  from: Position,
  isIdleAfter: (position: Position) => Promise<boolean>,
): Promise<string | null> {
  if (historiesOf(info).length === 0) return null;
  if (start !== null && !start.isAll) return "the replica restarted and may have writes";
  const wasFencedInThisRun = fencedAt?.runId === info.get("run_id");
  const end = start?.position ?? (wasFencedInThisRun ? (fencedAt?.position ?? "") : positionOf(info));
  const isWithin = isAtOrAfter(from, inFormerHistory(end, info)) || isAtOrAfter(from, end);
  return isWithin || (start === null && (await isIdleAfter(from))) ? null : "the replica has writes";
}

/** Maps the position of a promoted Redis without new writes into its previous replication history. */
function inFormerHistory(position: Position, info: Info): Position {
  const { history, offset } = splitPosition(position);
  const isNew = history === info.get("master_replid") && offset < Number(info.get("second_repl_offset"));
  return isNew ? `${info.get("master_replid2")}:${offset}` : position;
}
