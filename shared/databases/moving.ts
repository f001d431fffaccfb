import type { EngineStatus } from "#shared/model/engines.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";

type Statuses = readonly (EngineStatus | null)[];

/**
 * Returns the next node to move from the agent's user into its own unit: replicas first, one at a time. Null if none
 * needs it or the set cannot spare one now.
 *
 * `before` and `now` are consecutive status reports of the nodes, with null for no response.
 */
export function nextToMove(engine: EngineKind, before: Statuses, now: Statuses): string | null {
  const master = before.find((one) => one?.report?.takesWrites === true)?.report;
  const isWhole = now.every(
    (one) => master && one?.report && ENGINES[engine].measure.reaches(one.report.position, master.position),
  );
  if (!isWhole || now.length < 2) return null;
  const waiting = now.flatMap((one) => (one?.beside === true ? [one] : []));
  const masterLast = ({ report }: EngineStatus): number => Number(report?.takesWrites === true);
  const [next] = waiting.toSorted(
    (a, b) => masterLast(a) - masterLast(b) || (a.uuid < b.uuid ? -1 : Number(a.uuid > b.uuid)),
  );
  return next?.uuid ?? null;
}
