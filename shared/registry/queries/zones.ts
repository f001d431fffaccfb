import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import type { Weights } from "#shared/registry/records/zone.ts";

/** Returns the first few `[from, to]` zone pairs with a weight in only one direction, usually a mistake. */
export function oneWayWeights(weights: Weights): readonly (readonly [string, string])[] {
  const found: [string, string][] = [];
  for (const [from, row] of Object.entries(weights)) {
    for (const to of Object.keys(row)) {
      if (found.length === REFUSAL_NAMES_MAX) return found;
      if (from !== to && weights[to]?.[from] === undefined) found.push([from, to]);
    }
  }
  return found;
}
