import { isRecord } from "#shared/lib/json.ts";

export type Json = Readonly<Record<string, unknown>>;

export function mapValues<T, U>(
  all: Readonly<Record<string, T>>,
  change: (value: T, key: string) => U,
): Record<string, U> {
  return Object.fromEntries(Object.entries(all).map(([key, value]) => [key, change(value, key)]));
}

/** The key pattern of a TypeBox record that accepts any key. */
const ANY_KEY = "^.*$";

/** Converts JSON Schema draft 7 to OpenAPI 3.1 (draft 2020-12), replacing named schemas with `$ref`. */
export class SchemaConverter {
  /** Schema names, keyed by serialized schema, because TypeBox copies a schema to make it optional. */
  readonly #names = new Map<string, string>();
  readonly #used = new Map<string, Json>();

  constructor(named: Json) {
    for (const [name, schema] of Object.entries(named)) {
      const isComposite = isRecord(schema) && (schema["type"] === "object" || "anyOf" in schema);
      if (isComposite && !this.#names.has(keyOf(schema))) this.#names.set(keyOf(schema), name);
    }
  }

  /** The named schemas referenced so far. */
  get components(): Readonly<Record<string, Json>> {
    return Object.fromEntries([...this.#used].toSorted(([a], [b]) => (a < b ? -1 : 1)));
  }

  of(given: unknown): Json {
    if (!isRecord(given)) return {};
    const name = this.#names.get(keyOf(given));
    if (name === undefined) return this.#convert(given);
    const { description, ...schema } = given;
    if (!this.#used.has(name)) this.#used.set(name, this.#convert(schema));
    return { $ref: `#/components/schemas/${name}`, ...(description !== undefined && { description }) };
  }

  #convert(schema: Json): Json {
    const { properties, patternProperties, items, additionalItems: _closed, required, ...rest } = schema;
    const converted: Record<string, unknown> = { ...rest };
    const all = (list: readonly unknown[]) => list.map((one) => this.of(one));
    for (const key of ["anyOf", "oneOf", "allOf"])
      if (Array.isArray(rest[key])) converted[key] = all(rest[key]);
    if (isRecord(rest["additionalProperties"]))
      converted["additionalProperties"] = this.of(rest["additionalProperties"]);
    if (Array.isArray(required) && required.length > 0) converted["required"] = required;
    if (isRecord(properties)) converted["properties"] = mapValues(properties, (one) => this.of(one));
    if (isRecord(patternProperties)) {
      // Client generators recognize maps only by `additionalProperties`.
      const [[pattern, values] = [ANY_KEY, {}]] = Object.entries(patternProperties);
      converted["additionalProperties"] = this.of(values);
      if (pattern !== ANY_KEY) converted["propertyNames"] = { type: "string", pattern };
    }
    if (Array.isArray(items)) Object.assign(converted, { prefixItems: all(items), maxItems: items.length });
    else if (items !== undefined) converted["items"] = this.of(items);
    if (Array.isArray(rest["enum"]) && rest["enum"].every((value) => typeof value === "string"))
      converted["type"] = "string";
    return converted;
  }
}

function keyOf({ description: _description, ...schema }: Json): string {
  return JSON.stringify(schema);
}
