/** One limited resource, as a test drives it. */
export interface Limited {
  /** Throws if it is refused. */
  readonly growTo: (count: number) => unknown;
  readonly count: () => number | Promise<number>;
  /** What the refusal says, if it does not name the limit. */
  readonly refusal?: RegExp;
  /** Updates and drains what can be, at the limit. */
  readonly use?: () => unknown;
  readonly clear: () => unknown;
  /** How many must remain, such as the last administrator. */
  readonly floor?: number;
}

export type LimitCase = (stack: AsyncDisposableStack) => Limited | Promise<Limited>;

/** Returns the numbers above `from`, up to and including `to`. */
export const range = (from: number, to: number): number[] =>
  Array.from({ length: to - from }, (_, i) => from + 1 + i);
