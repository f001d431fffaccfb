import { byText } from "#shared/lib/canonical-json.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";

type Statuses = readonly (EngineStatus | null)[];

/**
 * Returns the next node to move from the agent's user into its own unit: replicas first, one at a time. Null if none
 * needs it or the set cannot spare one now.
 *
 * `before` and `now` are consecutive status reports of the nodes, with null for no response.
 */
export function nextToIsolate(engine: EngineKind, before: Statuses, now: Statuses): string | null {
  const primary = before.find((one) => one?.report?.takesWrites === true)?.report;
  const areAllCaughtUp = now.every(
    (one) =>
      primary && one?.report && ENGINES[engine].comparator.reaches(one.report.position, primary.position),
  );
  if (!areAllCaughtUp || now.length < 2) return null;
  const waiting = now.flatMap((one) => (one?.beside === true ? [one] : []));
  const primaryLast = ({ report }: EngineStatus): number => Number(report?.takesWrites === true);
  const [next] = waiting.toSorted((a, b) => primaryLast(a) - primaryLast(b) || byText(a.uuid, b.uuid));
  return next?.uuid ?? null;
}
