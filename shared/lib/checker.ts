import type { TSchema } from "typebox";
import { Compile, type Validator } from "typebox/compile";

export type Checker<T extends TSchema = TSchema> = Pick<Validator<{}, T>, "Check" | "Errors">;

/** Checks values against a schema that is compiled when the first one comes: an agent knows many, and needs few to start. */
export function checkerOf<const T extends TSchema>(schema: T): Checker<T> {
  let validator: Validator<{}, T> | null = null;
  const compiled = (): Validator<{}, T> => (validator ??= Compile(schema));
  return {
    Check: (value) => compiled().Check(value),
    Errors: (value) => compiled().Errors(value),
  };
}
