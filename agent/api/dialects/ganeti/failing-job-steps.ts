import type { StepSpec } from "#shared/jobs/job-spec.ts";

// Ganeti reports instance errors in the job, not in the HTTP response.

export type OrFailure<T> = T | { readonly fails: StepSpec };

export function wrongInput(message: string): StepSpec {
  return { do: "fail", error: { kind: "bad_request", facts: { field: "parameters", rule: message } } };
}

export function wrongState(what: string, message: string): StepSpec {
  return { do: "fail", error: { kind: "change_refused", facts: { what, reason: message } } };
}

export function unknownNode(peer: string): StepSpec {
  return { do: "fail", error: { kind: "member_not_found", facts: { peer } } };
}

/** Returns whether an error reason is a full sentence that can be shown as is. */
export function isSentence(text: string): boolean {
  return /^[A-Z]/.test(text);
}
