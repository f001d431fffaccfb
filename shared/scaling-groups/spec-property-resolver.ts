/** The schema of one property in a profile or policy spec: its allowed values and default. */
export interface Field {
  readonly type: "String" | "Integer" | "Number" | "Boolean" | "Map" | "List";
  readonly description: string;
  readonly required?: true;
  /** Whether existing nodes can switch to a profile that differs only in this property. */
  readonly updatable?: true;
  /** Whether a list of such values is accepted too. */
  readonly orList?: true;
  readonly default?: unknown;
  readonly allowed?: readonly string[];
  /** The schema of a map's properties, or of a list's items under the key `*`. */
  readonly schema?: Fields;
}
export type Fields = Readonly<Record<string, Field>>;

export type Values = Readonly<Record<string, unknown>>;

/** An invalid profile or policy spec. The message is a full sentence, worded as in the Senlin clusters API. */
export class SpecValidationError extends Error {}

/** Validates a profile or policy spec's properties and fills in defaults. Throws `SpecValidationError`. */
export function resolveSpecValues(fields: Fields, given: Values): Record<string, unknown> {
  const unknownKey = Object.keys(given).find((name) => !Object.hasOwn(fields, name));
  if (unknownKey !== undefined) throw new SpecValidationError(`Unrecognizable spec item '${unknownKey}'`);
  return Object.fromEntries(
    Object.entries(fields).map(([name, field]) => {
      const value = given[name] ?? null;
      if (value !== null) return [name, valueOf(field, value)];
      if (field.required === true) throw new SpecValidationError(`Required spec item '${name}' not provided`);
      const hasSchema = field.type === "Map" && field.schema !== undefined;
      return [name, field.default ?? (hasSchema ? defaultsOf(field.schema) : null)];
    }),
  );
}

function defaultsOf(schema: Fields): Values | null {
  return Object.values(schema).some(({ required }) => required === true)
    ? null
    : resolveSpecValues(schema, {});
}

function valueOf(field: Field, value: unknown): unknown {
  if (field.orList && Array.isArray(value)) return value.map((one: unknown) => coerce(field, one));
  const coerced = coerce(field, value);
  const { allowed } = field;
  if (allowed !== undefined && !allowed.includes(textOf(coerced)))
    throw new SpecValidationError(
      `'${textOf(coerced)}' must be one of the allowed values: ${allowed.join(", ")}`,
    );
  return coerced;
}

export function textOf(value: unknown): string {
  if (value === null || value === undefined) return "";
  return typeof value === "string" ? value : JSON.stringify(value);
}

const TRUE = new Set(["true", "t", "yes", "y", "on", "1"]);
const FALSE = new Set(["false", "f", "no", "n", "off", "0"]);

function coerce({ type, schema }: Field, value: unknown): unknown {
  const text = textOf(value);
  const invalid = (): SpecValidationError =>
    new SpecValidationError(`The value '${text}' is not a valid ${type}`);
  switch (type) {
    case "String":
      if (typeof value === "object") throw invalid();
      return text;
    case "Integer":
      if (typeof value === "boolean" || !/^[+-]?\d{1,15}$/.test(text.trim())) throw invalid();
      return Number(text);
    case "Number":
      if (!/^[+-]?\d{1,15}(?:\.\d+)?$/.test(text.trim())) throw invalid();
      return Number(text);
    case "Boolean": {
      const word = text.trim().toLowerCase();
      if (!TRUE.has(word) && !FALSE.has(word)) throw invalid();
      return TRUE.has(word);
    }
    case "Map":
      if (typeof value !== "object" || Array.isArray(value))
        throw new SpecValidationError(`'${text}' is not a Map`);
      return schema === undefined ? value : resolveSpecValues(schema, value as Values);
    case "List": {
      if (!Array.isArray(value)) throw new SpecValidationError(`'${text}' is not a List`);
      const item = schema?.["*"];
      return item === undefined ? value : value.map((one: unknown) => valueOf(item, one));
    }
  }
}
