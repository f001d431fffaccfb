/** The reported state of a node in a replica set that has not accepted any write yet. */
export interface Candidate {
  readonly node: string;
  /** Replication history ids. Nodes that share one have data in common. Empty if the node has no data. */
  readonly history: readonly string[];
  /** Amount of data written, used to rank the nodes. */
  readonly progress: number;
}

/** The choice of a replica set's first primary. Nodes with data take precedence over empty ones. */
export type FirstPrimary =
  | { readonly type: "chosen"; readonly node: string }
  /** Two nodes have unrelated data, so one of them would lose it. */
  | { readonly type: "rivals"; readonly nodes: readonly [string, string] }
  | { readonly type: "nobody" };

/** Chooses a replica set's first primary. The configured one wins ties, and only it may be chosen when empty. */
export function firstPrimary(candidates: readonly Candidate[], configuredPrimary: string): FirstPrimary {
  const holders = candidates
    .filter(({ history }) => history.length > 0)
    .toSorted(
      (a, b) =>
        b.progress - a.progress ||
        Number(b.node === configuredPrimary) - Number(a.node === configuredPrimary),
    );
  const [first] = holders;
  if (first === undefined) {
    return candidates.some(({ node }) => node === configuredPrimary)
      ? { type: "chosen", node: configuredPrimary }
      : { type: "nobody" };
  }
  const conflicting = holders.find(({ history }) => !history.some((id) => first.history.includes(id)));
  if (conflicting !== undefined) return { type: "rivals", nodes: [first.node, conflicting.node] };
  return { type: "chosen", node: first.node };
}
