/** The present result of a node's health check, and how long it has lasted. */
export interface CheckHistory {
  readonly id: string;
  /** Set while it runs, but does not pass. */
  readonly failingForMs?: number;
  /** Set while it passes, including its latest check. */
  readonly passingForMs?: number;
}

/**
 * Returns the nodes whose failing check probably has a cause outside them, such as their database. A node is
 * itself at fault only if another one shows that the check can pass: it has passed throughout the failure, or for
 * `recoveryMs`. That covers nodes that begin to fail one after another, and those that recover one by one.
 */
export function withCommonFailure(nodes: readonly CheckHistory[], recoveryMs: number): ReadonlySet<string> {
  const longestMs = Math.max(0, ...nodes.map(({ passingForMs = 0 }) => passingForMs));
  const isExcused = ({ failingForMs }: CheckHistory): boolean =>
    failingForMs !== undefined && longestMs <= Math.min(failingForMs, recoveryMs);
  return new Set(nodes.length < 2 ? [] : nodes.filter(isExcused).map(({ id }) => id));
}
