import type { StepWish } from "#shared/jobs/wish.ts";

// Ganeti reports instance errors in the job, not in the HTTP response.

/** Returns a step that fails the job because of invalid input. */
export function wrongInput(sentence: string): StepWish {
  return { do: "fail", error: { kind: "bad_request", facts: { field: "parameters", rule: sentence } } };
}

/** Returns a step that fails the job because the current state forbids the operation. */
export function wrongState(what: string, sentence: string): StepWish {
  return { do: "fail", error: { kind: "change_refused", facts: { what, reason: sentence } } };
}

/** Returns whether an error reason is a full sentence that can be shown as is. */
export function isSentence(text: string): boolean {
  return /^[A-Z]/.test(text);
}
