import type { EngineReport, Position } from "#shared/model/engines.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { isInLine } from "#shared/model/positions.ts";

/** For how long a replica may lack what its master has, and still take its place when that is lost. Milliseconds. */
export const BEHIND_MS_MAX = 5000;

/** Whether a replica has all that the master had when it was asked before. */
export function hasAll(engine: EngineKind, replica: EngineReport | null, master: EngineReport): boolean {
  return replica !== null && ENGINES[engine].measure.reaches(replica.position, master.position);
}

/** What the registry is to be told of where a master began; undefined: it knows enough. A Redis counts nothing before its first replica. */
export function beginningOf(
  engine: EngineKind,
  { position }: EngineReport,
  known?: Position,
): Position | undefined {
  const { measure } = ENGINES[engine];
  if (measure.outlastsCrash || measure.progress(position) === 0) return undefined;
  return known !== undefined && isInLine(measure, position, known) ? undefined : position;
}

/** Who has all data of the master, but for what it has got since a moment ago. */
export class Heirs {
  /** When each was last seen to have all. Monotonic. */
  readonly #seenMs = new Map<string, number>();

  /** @param known those that had all data of the master before this one */
  constructor(known: readonly string[], nowMs: number) {
    for (const node of known) this.#seenMs.set(node, nowMs);
  }

  saw(node: string, nowMs: number): void {
    this.#seenMs.set(node, nowMs);
  }

  /** In the order of the nodes of the set. */
  among(nodes: readonly string[], nowMs: number): readonly string[] {
    return nodes.filter((node) => nowMs - (this.#seenMs.get(node) ?? -Infinity) <= BEHIND_MS_MAX);
  }
}
