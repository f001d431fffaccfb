import { Type } from "typebox";

import { splitPosition } from "#shared/model/replication-positions.ts";
import { hasNeverConnected, positionOf, primaryOf, type Info } from "./parse-info.ts";

// Redis gives each primary's stream a random replication id. These records map the ids to the cluster's terms, which
// have an order, as Kafka's leader epoch file does (KIP-101).

const EPOCHS_MAX = 8;

const Epoch = Type.Object({
  /** The replication id. */
  history: Type.String(),
  term: Type.Number(),
  /** False if the term is only a lower bound: Redis synced before the agent learned its primary's id. */
  isExact: Type.Boolean(),
  /** The offset at which the term began. A replica adopts the id at once, even if its data ends before that. */
  start: Type.Number(),
  /** Whether this database was the primary. */
  isOwn: Type.Boolean(),
});
export type Epoch = Type.Static<typeof Epoch>;

export const Epochs = Type.Object({
  /** Oldest first. */
  known: Type.Array(Epoch),
  /** The term that the next new id belongs to, and where it begins. `runId` is set if that process is being promoted. */
  next: Type.Optional(
    Type.Object({ term: Type.Number(), from: Type.String(), runId: Type.Optional(Type.String()) }),
  ),
});
export type Epochs = Type.Static<typeof Epochs>;

export function epochAt({ known }: Epochs, position: string): Epoch | undefined {
  const { history, offset } = splitPosition(position);
  const at = known.findLastIndex((epoch) => epoch.history === history);
  return known.slice(0, at + 1).findLast(({ start }) => start <= offset);
}

/** Where Redis left its previous replication id; null if it has had none since its start or last full sync. */
export function forkPointOf(info: Info): string | null {
  const previous = info.get("master_replid2") ?? "";
  return /[^0]/.test(previous) ? `${previous}:${Number(info.get("second_repl_offset")) - 1}` : null;
}

/**
 * Records Redis's current replication id.
 *
 * @param announced The position that the primary of a term has published.
 */
export function withCurrentId(
  epochs: Epochs,
  info: Info,
  announced: { readonly term: number; readonly at: string } | null,
): Epochs {
  const { history } = splitPosition(positionOf(info));
  const { next } = epochs;
  const isOwn = primaryOf(info) === null;
  const current = epochs.known.find((epoch) => epoch.history === history);
  const confirmed =
    announced !== null && splitPosition(announced.at).history === history ? announced.term : undefined;
  if (current !== undefined && (current.isExact || confirmed === undefined)) return epochs;
  // A restart draws a new id too, which belongs to no term.
  const isExpected = isOwn ? next?.runId === info.get("run_id") : !hasNeverConnected(info);
  const term = confirmed ?? (isExpected ? next?.term : undefined);
  if (term === undefined) return epochs;
  const earlier = epochs.known.filter((epoch) => epoch !== current).slice(-EPOCHS_MAX);
  const last = earlier.at(-1);
  // A replica's terms only rise, even if the registry was recovered from a backup. A primary's first replica changes
  // the id within a term.
  const lowest = last === undefined ? 0 : last.term + Number(!(isOwn && last.isOwn && last.term === term));
  const fork = forkPointOf(info);
  const start =
    current?.start ?? (fork === null ? 0 : splitPosition(isOwn ? fork : (next?.from ?? "")).offset);
  const isExact = (isOwn || confirmed !== undefined) && term >= lowest;
  return { ...epochs, known: [...earlier, { history, term: Math.max(term, lowest), isExact, start, isOwn }] };
}
