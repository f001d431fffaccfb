import type { Counterexample, Model, Operation } from "./linearizability-checker.ts";

/** Number of operations printed from the end of the linearizable prefix, where the violation is. */
const LISTED_OPERATIONS_MAX = 8;
/** States and responses longer than this are truncated. */
const LINE_CHARS_MAX = 400;

/**
 * Explains why a history is not linearizable: lists the preceding operations, the one that cannot be ordered, and those
 * concurrent with it.
 */
export function formatCounterexample<State, Input, Output>(
  model: Model<State, Input, Output>,
  { prefix, state, stuck, concurrent }: Counterexample<State, Input, Output>,
): string {
  const listed = prefix.slice(-LISTED_OPERATIONS_MAX);
  const left = prefix.length - listed.length;
  const line = (operation: Operation<Input, Output>): string => `    ${formatOperation(model, operation)}`;
  return [
    `  ${prefix.length} operations fit an order${left > 0 ? `; the last of them` : ""}:`,
    ...listed.map(line),
    `  which ends in: ${truncate(model.key(state))}`,
    "  this one fits nowhere:",
    line(stuck),
    `  under way beside it: ${concurrent.length === 0 ? "nothing" : ""}`.trimEnd(),
    ...concurrent.slice(-LISTED_OPERATIONS_MAX).map(line),
  ].join("\n");
}

function formatOperation<State, Input, Output>(
  model: Model<State, Input, Output>,
  { who, input, invokedMs, completed }: Operation<Input, Output>,
): string {
  const span = `${invokedMs.toFixed(1)}–${completed === null ? "?" : completed.atMs.toFixed(1)} ms`;
  return truncate(`${span}  ${who}: ${model.describe(input, completed?.output)}`);
}

function truncate(text: string): string {
  return text.length <= LINE_CHARS_MAX ? text : `${text.slice(0, LINE_CHARS_MAX)}…`;
}
