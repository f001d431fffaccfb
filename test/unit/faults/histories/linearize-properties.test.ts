import * as fc from "fast-check";
import { describe, expect, test } from "vitest";

import { linearize, type Model, type Operation } from "#test/faults/histories/linearizability-checker.ts";
import { isLinearizableBruteForce } from "#test/unit/faults/histories/brute-force-linearizability.ts";

// Checks that the linearizability search has no false positives or negatives. It must accept histories generated from a
// valid order, and agree with brute force on corrupted ones.

/** Operations on a combined counter and one-letter register, so that few operations conflict in many ways. */
type Input = "inc" | "get" | "a" | "b";
const cell: Model<string, Input, string> = {
  init: "0a",
  step: (state, input, output) => {
    const count = Number(state[0]);
    const [after, response] =
      input === "get"
        ? [state, state]
        : input === "inc"
          ? [`${count + 1}${state[1]}`, `${count + 1}`]
          : [`${count}${input}`, "ok"];
    return output === undefined || output === response ? after : null;
  },
  isRead: (input) => input === "get",
  key: (state) => state,
  describe: (input, output) => `${input} → ${output}`,
};

/** Generates client operations, each with its duration and whether its response was lost. */
const plan = fc.array(
  fc.record({
    input: fc.constantFrom<Input>("inc", "get", "a", "b"),
    /** Time from the call to its effect. Each operation takes effect at a distinct time, set by its list position. */
    before: fc.integer({ min: 0, max: 6 }),
    after: fc.integer({ min: 0, max: 6 }),
    lost: fc.integer({ min: 0, max: 4 }),
  }),
  { maxLength: 7 },
);

/** Builds a linearizable history. Half of the operations whose response is lost have no effect. */
function linearizableHistory(
  steps: typeof plan extends fc.Arbitrary<infer T> ? T : never,
): Operation<Input, string>[] {
  let state = cell.init;
  return steps.map(({ input, before, after, lost }, place) => {
    const span = { invokedMs: place * 2 - before, atMs: place * 2 + after };
    const operation = { who: `${place}`, input, invokedMs: span.invokedMs };
    if (lost === 0) return { ...operation, completed: null };
    const response = ["0", "1", "2", "3", "4", "5", "6", "7", "ok"]
      .concat(state)
      .find((output) => cell.step(state, input, output) !== null) as string;
    state = cell.step(state, input, undefined) as string;
    return { ...operation, completed: lost === 1 ? null : { atMs: span.atMs, output: response } };
  });
}

describe("linearize properties", () => {
  test("accepts every linearizable history and returns a valid order", () => {
    fc.assert(
      fc.property(plan, (steps) => {
        const operations = linearizableHistory(steps);
        const verdict = linearize(cell, operations);
        if (verdict.kind !== "linearizable") return false;
        const completedOperations = operations.filter(({ completed }) => completed !== null);
        expect(new Set(verdict.order).isSupersetOf(new Set(completedOperations))).toBe(true);
        expect(new Set(verdict.order).size).toBe(verdict.order.length);
        let state: string | null = cell.init;
        for (const [place, operation] of verdict.order.entries()) {
          state = cell.step(state, operation.input, operation.completed?.output);
          if (state === null) return false;
          const later = verdict.order.slice(place + 1);
          if (later.some(({ completed }) => completed !== null && completed.atMs < operation.invokedMs))
            return false;
        }
        return true;
      }),
      { numRuns: 2000 },
    );
  });

  test("agrees with brute force on corrupted histories", () => {
    const seen = { yes: 0, no: 0 };
    const corruptionPlan = fc.array(
      fc.record({
        at: fc.nat(6),
        how: fc.constantFrom("answer", "time", "forget"),
        response: fc.constantFrom("1", "2", "3", "ok", "0a", "1a", "1b", "2b"),
        by: fc.integer({ min: -6, max: 6 }),
      }),
      { minLength: 1, maxLength: 3 },
    );
    fc.assert(
      fc.property(plan, corruptionPlan, (steps, corruptions) => {
        const operations = linearizableHistory(steps);
        for (const { at, how, response, by } of corruptions) {
          const old = operations[at];
          if (old === undefined) continue;
          const { completed } = old;
          if (how === "answer" && completed !== null)
            operations[at] = { ...old, completed: { ...completed, output: response } };
          if (how === "forget") operations[at] = { ...old, completed: null };
          if (how === "time") {
            operations[at] = {
              ...old,
              invokedMs: old.invokedMs + by,
              completed: completed === null ? null : { ...completed, atMs: completed.atMs + by },
            };
          }
        }
        const truth = isLinearizableBruteForce(cell, operations);
        seen[truth ? "yes" : "no"] += 1;
        expect(linearize(cell, operations).kind).toBe(truth ? "linearizable" : "not_linearizable");
      }),
      { numRuns: 4000 },
    );
    // The property is meaningful only if linearizable and non-linearizable histories are both frequent.
    expect(Math.min(seen.yes, seen.no)).toBeGreaterThan(400);
  });
});
