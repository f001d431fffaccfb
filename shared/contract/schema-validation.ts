import type { Static, TSchema } from "typebox";
import { Value } from "typebox/value";

/** Returns the value if it matches the schema, else null. Allows unknown fields, which newer versions may add. */
export function validOrNull<T extends TSchema>(schema: T, value: unknown): Static<T> | null {
  return Value.Check(schema, value) ? value : null;
}

export function matches(schema: TSchema, value: unknown): boolean {
  return Value.Check(schema, value);
}
