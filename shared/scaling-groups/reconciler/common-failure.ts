/** The present result of a member's health check, and how long it has lasted. */
export interface CheckHistory {
  readonly id: string;
  /** Set while it runs, but does not pass. */
  readonly failingForMs?: number;
  /** Set while it passes, including its latest check. */
  readonly passingForMs?: number;
}

/**
 * Returns the members whose failing check probably has a cause outside them, such as their database. A member is
 * itself at fault only if another one shows that the check can pass: it has passed throughout the failure, or for
 * `recoveryMs`. That covers members that begin to fail one after another, and those that recover one by one.
 */
export function withCommonFailure(members: readonly CheckHistory[], recoveryMs: number): ReadonlySet<string> {
  const longestMs = Math.max(0, ...members.map(({ passingForMs = 0 }) => passingForMs));
  const isExcused = ({ failingForMs }: CheckHistory): boolean =>
    failingForMs !== undefined && longestMs <= Math.min(failingForMs, recoveryMs);
  return new Set(members.length < 2 ? [] : members.filter(isExcused).map(({ id }) => id));
}
