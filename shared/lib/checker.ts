import type { TSchema } from "typebox";
import { Compile, type Validator } from "typebox/compile";

export type Checker<T extends TSchema = TSchema> = Pick<Validator<{}, T>, "Check" | "Errors">;

/** Returns a validator that compiles its schema on first use; few schemas are needed at startup. */
export function checkerOf<const T extends TSchema>(schema: T): Checker<T> {
  let validator: Validator<{}, T> | null = null;
  const compiled = (): Validator<{}, T> => (validator ??= Compile(schema));
  return {
    Check: (value) => compiled().Check(value),
    Errors: (value) => compiled().Errors(value),
  };
}
