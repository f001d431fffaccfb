import type { PortRange } from "#shared/model/network-plan.ts";

type Ports = number | { readonly first: number; readonly last: number };

/** Returns the sorted, disjoint ranges that cover the ports `included`, without those `excluded`. */
export function rangesOf(included: Iterable<Ports>, excluded: Iterable<number> = []): PortRange[] {
  const spans = [...included].map((one) => (typeof one === "number" ? { first: one, last: one } : one));
  const merged: [number, number][] = [];
  for (const { first, last } of spans.toSorted((a, b) => a.first - b.first)) {
    const previous = merged.at(-1);
    if (previous !== undefined && first <= previous[1] + 1) previous[1] = Math.max(previous[1], last);
    else merged.push([first, last]);
  }
  const holes = [...new Set(excluded)].toSorted((a, b) => a - b);
  return merged.flatMap(([first, last]) => {
    const edges = [first - 1, ...holes.filter((port) => port >= first && port <= last), last + 1];
    return edges.slice(1).flatMap((end, at): PortRange[] => {
      const start = (edges[at] ?? 0) + 1;
      return start < end ? [[start, end - 1]] : [];
    });
  });
}
