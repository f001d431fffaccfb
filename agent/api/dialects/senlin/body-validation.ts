import { repr, str } from "#agent/api/openstack/python-repr.ts";
import { STATUS_MESSAGES } from "#agent/api/openstack/status-messages.ts";
import { isRecord, tryParseJson } from "#shared/lib/json.ts";

import { malformed } from "./errors.ts";

// Validates requests in Senlin's order and with its messages: first the body's shape, then each value.

export type Values = Readonly<Record<string, unknown>>;

type JsonType = "object" | "array" | "string" | "integer" | "number" | "boolean" | "null";
/** `!` marks a required field. `text` also accepts a JSON-encoded string. */
type Mark = "!" | "text";

export type BodySchema = Readonly<Record<string, readonly (JsonType | Mark)[]>>;

function isType(value: unknown, type: string): boolean {
  if (type === "null") return value === null;
  if (type === "array") return Array.isArray(value);
  if (type === "object") return isRecord(value);
  if (type === "integer") return Number.isInteger(value);
  if (type === "text") return typeof value === "string";
  return typeof value === type;
}

export function isMap(value: unknown): value is Values {
  return isType(value, "object");
}

/** Returns the object under `key` in the request body. If it is missing, updates get a different error. */
export function unwrapBody(body: unknown, key: string, isChange = false): Values {
  if (!isMap(body)) throw malformed(STATUS_MESSAGES[400]);
  const part = body[key];
  if (part === undefined) {
    throw malformed(
      isChange
        ? `Malformed request data, missing '${key}' key in request body.`
        : `Request body missing '${key}' key.`,
    );
  }
  if (!isMap(part)) throw malformed(`${repr(part)} is not of type 'object'`);
  return part;
}

/**
 * Returns the body's only action or operation and its parameters. `end` is the full stop that Senlin appends to errors
 * on node routes.
 */
export function singleEntry(
  body: unknown,
  what: "action" | "operation",
  end: "" | "." = "",
): readonly [name: string, given: unknown] {
  const [first, second] = isMap(body) ? Object.entries(body) : [];
  if (first === undefined) throw malformed(`No ${what} specified${end}`);
  if (second !== undefined) throw malformed(`Multiple ${what}s specified${end}`);
  return first;
}

/** Checks fields against the schema and drops null values. Throws for unknown fields. */
export function validateFields(given: Values, schema: BodySchema): Values {
  const missing = Object.keys(schema).find(
    (name) => schema[name]?.includes("!") && given[name] === undefined,
  );
  if (missing !== undefined) throw malformed(`${repr(missing)} is a required property`);
  for (const [name, value] of Object.entries(given)) {
    const types = Object.hasOwn(schema, name) ? schema[name] : undefined;
    if (types === undefined)
      throw malformed(`Additional properties are not allowed (${repr(name)} was unexpected)`);
    if (types.some((type) => isType(value, type))) continue;
    const allowed = types.filter((type) => type !== "!" && type !== "text").map((type) => `'${type}'`);
    throw malformed(`${repr(value)} is not of type ${allowed.join(", ")}`);
  }
  return withoutNulls(given);
}

export function withoutNulls(given: Values): Values {
  return Object.fromEntries(Object.entries(given).filter(([, value]) => value !== null));
}

const NAME = /^[\w.~\u4e00-\u9fa5-]*$/;
const NAME_CHARS_MAX = 255;

export function nameField(given: Values): string | undefined {
  const name = given["name"];
  if (name === undefined) return undefined;
  const text = str(name);
  if (text.length < 1) throw malformed("The value for the name field must be at least 1 characters long.");
  if (text.length > NAME_CHARS_MAX)
    throw malformed("The value for the name field must be less than 255 characters long.");
  if (!NAME.test(text)) {
    const rule = `It must contain only alphanumeric or "_-.~" characters and must start with letter.`;
    throw malformed(`The value for the 'name' (${text}) contains illegal characters. ${rule}`);
  }
  return text;
}

/** Parses an integer field. Also accepts numeric strings, which CLI clients send. */
function parseInteger(value: unknown, field: string): number {
  const text = str(value).trim();
  if (!/^[+-]?\d{1,15}$/.test(text))
    throw malformed(`The value for ${field} must be an integer: ${repr(value)}.`);
  return Number(text);
}

export function countField(given: Values, field: string): number | undefined {
  const value = given[field];
  if (value === undefined) return undefined;
  const number = parseInteger(value, field);
  if (number < 0) throw malformed(`Value must be >= 0 for field '${field}'.`);
  return number;
}

export function sizeField(
  given: Values,
  field: string,
  { min, max }: { readonly min: number; readonly max: number },
): number | undefined {
  const value = given[field];
  if (value === undefined) return undefined;
  const number = parseInteger(value, field);
  const rule = `The value for the ${field} field must be`;
  if (number < min) throw malformed(`${rule} greater than or equal to ${min}.`);
  if (number > max) throw malformed(`${rule} less than or equal to ${max}.`);
  return number;
}

const TRUE = ["1", "on", "t", "true", "y", "yes"];
const FALSE = ["0", "f", "false", "n", "no", "off"];

export function booleanField(given: Values, field: string): boolean | undefined {
  const value = given[field];
  if (value === undefined || typeof value === "boolean") return value;
  const word = str(value).trim().toLowerCase();
  if (TRUE.includes(word)) return true;
  if (FALSE.includes(word)) return false;
  const words = [...FALSE, ...TRUE].sort().map((one) => `'${one}'`);
  throw malformed(`Unrecognized value ${repr(value)}, acceptable values are: ${words.join(", ")}`);
}

/** Reads an object, which may be JSON-encoded in a string. */
export function mapField(given: Values, field: string): Values | undefined {
  const value = given[field];
  if (value === undefined || isMap(value)) return value;
  const parsed = tryParseJson(str(value));
  if (isMap(parsed)) return parsed;
  throw malformed(`The value (${str(value)}) is not a valid JSON.`);
}

export function stringField(given: Values, field: string): string | undefined {
  const value = given[field];
  return value === undefined ? undefined : str(value);
}

export function enumField<T extends string>(
  given: Values,
  field: string,
  choices: readonly T[],
): T | undefined {
  const value = given[field];
  if (value === undefined) return undefined;
  const found = choices.find((choice) => choice === value);
  if (found === undefined) throw malformed(`Value ${repr(value)} is not acceptable for field '${field}'.`);
  return found;
}
