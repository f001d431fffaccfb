import type { Model, Operation } from "#test/faults/histories/linearizability-checker.ts";

/**
 * Checks linearizability by brute force, for short histories. Some ordering of all completed operations and any subset
 * of the indeterminate ones must respect real-time order and explain every response.
 */
export function isLinearizableBruteForce<State, Input, Output>(
  model: Model<State, Input, Output>,
  operations: readonly Operation<Input, Output>[],
): boolean {
  const tryNext = (state: State, left: readonly Operation<Input, Output>[]): boolean => {
    if (left.every(({ completed }) => completed === null)) return true;
    return left.some((next) => {
      const tooEarly = left.some(({ completed }) => completed !== null && completed.atMs < next.invokedMs);
      if (tooEarly) return false;
      const after = model.step(state, next.input, next.completed?.output);
      return (
        after !== null &&
        tryNext(
          after,
          left.filter((other) => other !== next),
        )
      );
    });
  };
  return tryNext(model.init, operations);
}
