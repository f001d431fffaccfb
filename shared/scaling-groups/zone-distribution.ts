import type { Zone } from "./effective-policies.ts";

/**
 * Returns how many nodes to add to each zone, or remove if `count` is negative, to match the weights (Senlin clusters
 * API: zone and region placement). Null if they do not all fit.
 */
export function distributeByWeight(
  zones: readonly Zone[],
  current: ReadonlyMap<string, number>,
  count: number,
): ReadonlyMap<string, number> | null {
  const weights = zones.reduce((sum, { weight }) => sum + weight, 0);
  const before = zones.reduce((sum, { name }) => sum + (current.get(name) ?? 0), 0);
  const total = before + count;
  const grows = count > 0;
  const order = zones.toSorted((a, b) => (grows ? b.weight - a.weight : a.weight - b.weight));
  const plan = new Map<string, number>();
  let left = Math.abs(count);
  for (const { name, weight, cap = -1 } of order) {
    const share = weights === 0 ? 0 : (total * weight) / weights;
    const has = current.get(name) ?? 0;
    const limit = cap < 0 ? Math.ceil(share) : Math.min(Math.ceil(share), cap);
    const available = grows ? limit - has : has - Math.floor(share);
    const taken = Math.min(left, Math.max(0, available));
    if (taken > 0) plan.set(name, taken);
    left -= taken;
  }
  return left === 0 ? plan : null;
}

/** Splits a change in node count by zone weight, given each node's zone. Without zones, all form one group. */
export function distributeFromPlacements(
  zones: readonly Zone[] | null,
  placements: readonly (string | null)[],
  count: number,
): ReadonlyMap<string | null, number> | null {
  if (zones === null) return new Map([[null, count]]);
  const current = zones.map(({ name }) => [name, placements.filter((one) => one === name).length] as const);
  return distributeByWeight(zones, new Map(current), count);
}
