import type { TSchema } from "typebox";
import { Compile, type Validator } from "typebox/compile";

export type LazyValidator<T extends TSchema = TSchema> = Pick<Validator<{}, T>, "Check" | "Errors">;

/** Returns a validator that compiles its schema on first use; few schemas are needed at startup. */
export function lazyValidator<const T extends TSchema>(schema: T): LazyValidator<T> {
  let validator: Validator<{}, T> | null = null;
  const compiled = (): Validator<{}, T> => (validator ??= Compile(schema));
  return {
    Check: (value) => compiled().Check(value),
    Errors: (value) => compiled().Errors(value),
  };
}
