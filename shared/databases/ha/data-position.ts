import { ENGINES } from "#shared/model/engine-kinds.ts";
import type { EngineReport, Generation } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { compareRanks, type SetReplica } from "./replica-set-view.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";
import type { DataPosition } from "#shared/databases/engines/logic-interface.ts";

// A replica's data is a prefix of the log that the primary of some term wrote, and that primary started with all that
// was acknowledged before. So term and offset order any two replicas, as in Raft.

type Reported = SetReplica & { readonly report: EngineReport };

export type Positioned = Reported & DataPosition;

/** Gives the replicas of one set comparable positions. */
export function withPositions<R extends Reported>(
  replicas: readonly R[],
  primary: Primary,
): (R & DataPosition)[] {
  const [first] = replicas;
  return first === undefined ? [] : ENGINE_LOGIC[first.engine].withPositions(replicas, primary);
}

/** Orders by data, the least first. A restore outranks any term, because a recovered registry may not know of it. */
export function compareData(one: Positioned, other: Positioned): number {
  return compareRanks([...epochOf(one), one.end], [...epochOf(other), other.end]);
}

/** Whether `one` provably has every write that `other` has confirmed. */
export function contains(one: Positioned, other: Positioned): boolean {
  const order = compareRanks(epochOf(one), epochOf(other));
  if (one.isSource && order >= 0) return true;
  // A replica that has loaded another file than it last wrote may have lost writes that it confirmed.
  if (one === other) return one.isBounded;
  if (!other.isExact || order < 0) return false;
  return (
    reaches(one, other.report.position) || (other.isTermExact && (order > 0 || one.offset >= other.offset))
  );
}

export function reaches({ engine, report }: Reported, position: string): boolean {
  return ENGINES[engine].comparator.reaches(report.position, position);
}

/** Whether a restore has replaced the data. A host that was down may still have it, and be ahead of the replica set. */
export function predatesRestore(primary: Primary | null | undefined, generation?: Generation): boolean {
  if (primary?.restore === undefined) return false;
  return generation?.replicaset !== primary.replicaset || generation.index < primary.restore.index;
}

export function currentGenerationReport(primary: Primary | null | undefined, report: EngineReport | null) {
  return predatesRestore(primary, report?.generation) ? null : report;
}

function epochOf({ report, term }: Positioned): readonly number[] {
  return [report.generation?.index ?? 0, term];
}
