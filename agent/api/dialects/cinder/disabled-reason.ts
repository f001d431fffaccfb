import { AppError } from "#shared/errors/app-error.ts";

import { invalidFieldMessage } from "./body-errors.ts";

/** The length of `disabled_reason` is counted in code points, as in Python. */
const REASON = /^[\s\S]{1,255}$/u;

/** Trims and validates `disabled_reason`. Empty stays empty; missing becomes null. Throws `bad_request`. */
export function parseDisabledReason(given: string | null | undefined): string | null {
  if (given === null || given === undefined || given === "") return given ?? null;
  const reason = given.trim();
  if (REASON.test(reason)) return reason;
  const rule = "must be 1 to 255 characters and not only whitespace";
  const sentence = invalidFieldMessage("disabled_reason", given, "is not a 'disabled_reason'");
  throw new AppError("bad_request", { field: "disabled_reason", rule }, sentence);
}
