import { stdSerializers } from "pino";

import { withSourcePositions } from "#agent/lib/source-positions.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { InvariantBroken } from "#shared/lib/assert.ts";

/** Pino's number for the level `error`. */
const ERROR_LEVEL = 50;
const ERROR_FIELDS = ["err", "error"] as const;

/** Replaces the errors among a log line's fields with plain data. Only a defect keeps its stack trace. */
export function withErrorsDescribed(fields: unknown, level: number): unknown {
  let described = fields as Readonly<Record<string, unknown>> | null | undefined;
  for (const name of ERROR_FIELDS) {
    const error = described?.[name];
    if (error instanceof Error) described = { ...described, [name]: describe(error, isDefect(error, level)) };
  }
  return described;
}

function isDefect(error: Error, level: number): boolean {
  if (error instanceof AppError || "syscall" in error) return false;
  if (level >= ERROR_LEVEL || error instanceof InvariantBroken) return true;
  // A TypeError with a code or cause is how Node rejects bad input or reports a failed fetch.
  const isThrownByV8 = [TypeError, RangeError, ReferenceError].some((type) => error instanceof type);
  return isThrownByV8 && !("code" in error) && error.cause === undefined;
}

function describe(error: Error, keepsStack: boolean): object {
  return withStacks(stdSerializers.err(error), keepsStack) as object;
}

/** Pino also serializes the errors that an error holds, such as those of an `AggregateError`. */
function withStacks(value: unknown, keepsStack: boolean): unknown {
  if (Array.isArray(value)) return value.map((item) => withStacks(item, keepsStack));
  if (typeof value !== "object" || value === null || !("stack" in value) || value instanceof Error)
    return value;
  const { stack, ...rest } = value;
  const fields = Object.entries(rest).map(([name, inner]) => [name, withStacks(inner, keepsStack)] as const);
  return { ...Object.fromEntries(fields), ...(keepsStack && { stack: withSourcePositions(String(stack)) }) };
}
