import type { TSchema } from "typebox";
import { Compile, type Validator } from "typebox/compile";

export type Checker<T extends TSchema = TSchema> = Pick<Validator<{}, T>, "Check" | "Errors">;

/** Checks values against a schema that is compiled when the first one comes: an agent knows many, and needs few to start. */
export function checkerOf<const T extends TSchema>(schema: T): Checker<T> {
  let validator: Validator<{}, T> | null = null;
  const compiled = (): Validator<{}, T> => (validator ??= Compile(schema as TSchema) as Validator<{}, T>);
  return {
    Check: ((value: unknown) => compiled().Check(value)) as Checker<T>["Check"],
    Errors: (value) => compiled().Errors(value),
  };
}
