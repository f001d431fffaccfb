import type { Static, TSchema } from "typebox";
import { Value } from "typebox/value";

import { closestMatch } from "#shared/lib/closest-match.ts";
import { isRecord, tryParseJson } from "#shared/lib/json.ts";

// Checks a document that a person wrote. Unlike a plain validator, it reports each problem once, at its place.

/** Checking stops after this many problems, because describing one costs far more than writing it. */
const PROBLEMS_MAX = 20;

/** Among fixed fields, a key with this prefix is ignored. It usually holds YAML anchors. Among names, it is a name. */
const EXTENSION_PREFIX = "x-";

export type DocumentPath = readonly string[];

export interface DocumentProblem {
  readonly path: DocumentPath;
  readonly rule: string;
  /** Set if the problem is in the key at the path, not in its value. */
  readonly isKey?: true;
}

export interface Schema {
  readonly type?: string;
  readonly description?: string;
  readonly enum?: readonly unknown[];
  readonly anyOf?: readonly Schema[];
  readonly items?: Schema;
  readonly maxItems?: number;
  readonly maxProperties?: number;
  readonly not?: Schema;
  readonly required?: readonly string[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly patternProperties?: Readonly<Record<string, Schema>>;
  readonly propertyNames?: { readonly description: string };
}

interface Context {
  readonly problems: DocumentProblem[];
  readonly textAt: (path: DocumentPath) => string | undefined;
}

const TYPE_NAMES: Readonly<Record<string, string>> = {
  object: "a map",
  array: "a list",
  string: "text",
  integer: "a whole number",
  number: "a number",
  boolean: "true or false",
};

/**
 * Returns the document as the schema expects it, or its problems. An empty field counts as omitted, an empty entry of a
 * map as `{}`, and a scalar is converted to the one type that fits.
 *
 * @param textAt Returns a scalar as it was written, so that `1.10` does not become `1.1`.
 */
export function checkDocument<T extends TSchema>(
  schema: T,
  document: unknown,
  textAt: Context["textAt"] = () => undefined,
): { readonly value: Static<T> } | { readonly problems: readonly DocumentProblem[] } {
  const problems: DocumentProblem[] = [];
  const value = check({ problems, textAt }, schema, document, []);
  return problems.length > 0 ? { problems: problems.slice(0, PROBLEMS_MAX) } : { value: value as Static<T> };
}

/** Formats a path as a JSON Pointer (RFC 6901) without the leading slash. */
export const formatPath = (path: DocumentPath): string =>
  path.map((part) => part.replaceAll("~", "~0").replaceAll("/", "~1")).join("/");
export const parsePath = (text: string): DocumentPath =>
  text.split("/").map((part) => part.replaceAll("~1", "/").replaceAll("~0", "~"));

function check(context: Context, schema: Schema, given: unknown, path: DocumentPath): unknown {
  const before = context.problems.length;
  if (before >= PROBLEMS_MAX) return given;
  const excess = whyTooMany(schema, given);
  if (excess !== null) {
    context.problems.push({ path, rule: excess });
    return given;
  }
  if (typeof given !== "object" && Value.Check(schema, given)) return given;
  const value = normalize(context, schema, given, path);
  if (context.problems.length === before && !Value.Check(withoutParts(schema), value))
    context.problems.push({ path, rule: `${ruleFor(schema, value)}${hintFor(value)}` });
  return value;
}

/** Counting comes first, because checking thousands of entries would block the agent. */
function whyTooMany({ maxItems, maxProperties }: Schema, value: unknown): string | null {
  const max = Array.isArray(value) ? maxItems : isRecord(value) ? maxProperties : undefined;
  const count = max === undefined ? 0 : Object.keys(value as object).length;
  return count > (max ?? 0) ? `must have at most ${max} entries; it has ${count}` : null;
}

/** The keywords that describe the entries of a map or a list, which `normalize` checks one by one. */
const PART_KEYWORDS = new Set([
  "items",
  "properties",
  "patternProperties",
  "additionalProperties",
  "propertyNames",
]);

function withoutParts(schema: Schema): Schema {
  return Object.fromEntries(Object.entries(schema).filter(([keyword]) => !PART_KEYWORDS.has(keyword)));
}

function normalize(context: Context, schema: Schema, value: unknown, path: DocumentPath): unknown {
  const { items, anyOf = [] } = schema;
  if (Array.isArray(value) && items !== undefined)
    return value.map((item, index) => check(context, items, orEmpty(items, item), [...path, String(index)]));
  if (isRecord(value)) {
    const maps = [schema, ...anyOf].filter(({ type }) => type === "object");
    const [only, ...others] = maps;
    if (only === undefined) return value;
    const map = maps.every(hasFixedFields) ? withoutExtensions(value) : value;
    return others.length > 0 ? map : checkEntries(context, only, map, path);
  }
  if (typeof value === "object") return value;
  return readingsOf(context, schema, value, path).find((one) => Value.Check(schema, one)) ?? value;
}

const hasFixedFields = ({ properties }: Schema): boolean => properties !== undefined;
const withoutExtensions = (map: object) =>
  Object.fromEntries(Object.entries(map).filter(([key]) => !key.startsWith(EXTENSION_PREFIX)));

/** Returns a JSON Schema that accepts extension keys wherever `checkDocument` ignores them. */
export function allowingExtensions(schema: Schema): Schema {
  const { properties, patternProperties, items, anyOf } = schema;
  const each = (schemas: Readonly<Record<string, Schema>>) =>
    Object.fromEntries(Object.entries(schemas).map(([key, one]) => [key, allowingExtensions(one)]));
  return {
    ...schema,
    ...(patternProperties && { patternProperties: each(patternProperties) }),
    ...(properties && { properties: each(properties), patternProperties: { [`^${EXTENSION_PREFIX}`]: {} } }),
    ...(items && { items: allowingExtensions(items) }),
    ...(anyOf && { anyOf: anyOf.map(allowingExtensions) }),
  };
}

/** What a scalar of the wrong form may have been meant as. */
function readingsOf(
  { textAt }: Context,
  schema: Schema,
  value: unknown,
  path: DocumentPath,
): readonly unknown[] {
  if (typeof value !== "string") return [textAt(path) ?? JSON.stringify(value)];
  if (schema.enum !== undefined) return [value.trim().toLowerCase()];
  return ["integer", "number", "boolean"].includes(schema.type ?? "") ? [tryParseJson(value)] : [];
}

function checkEntries(
  context: Context,
  schema: Schema,
  map: Readonly<Record<string, unknown>>,
  path: DocumentPath,
) {
  const { properties = {}, patternProperties = {}, required = [] } = schema;
  const [[pattern, entry] = []] = Object.entries(patternProperties);
  const entries = Object.entries(map).flatMap(([key, value]) => {
    if (context.problems.length >= PROBLEMS_MAX) return [];
    const at = [...path, key];
    const field = Object.hasOwn(properties, key) ? properties[key] : undefined;
    if (field !== undefined) return value === null ? [] : [[key, check(context, field, value, at)] as const];
    if (entry !== undefined && new RegExp(pattern ?? "", "u").test(key))
      return [[key, check(context, entry, orEmpty(entry, value), at)] as const];
    context.problems.push({ path: at, rule: keyRuleFor(schema, key), isKey: true });
    return [];
  });
  const missing = required.filter((name) => !entries.some(([key]) => key === name));
  if (missing.length > 0) context.problems.push({ path, rule: `needs ${missing.join(" and ")}` });
  return Object.fromEntries(entries);
}

const orEmpty = ({ type }: Schema, value: unknown): unknown =>
  value === null && type === "object" ? {} : value;

function keyRuleFor({ properties, propertyNames }: Schema, key: string): string {
  if (properties === undefined) return `the name must be ${propertyNames?.description ?? "shorter"}`;
  const known = Object.keys(properties).filter((name) => !name.startsWith("$") && !properties[name]?.not);
  const similar = closestMatch(key.toLowerCase().replaceAll("-", "_"), known);
  return `is not a known field; ${similar ? `did you mean ${similar}?` : `use ${known.join(", ")}`}`;
}

export const hintFor = (value: unknown): string =>
  typeof value === "string" && value.includes("\u00A0")
    ? "; it has a no-break space, which YAML reads as text"
    : "";

function ruleFor(schema: Schema, value: unknown): string {
  const { description = "", type = "" } = schema;
  if (schema.enum !== undefined) return `must be one of ${schema.enum.join(", ")}`;
  if (/^[a-z]/.test(description)) return `must be ${description}`;
  const [error] = Value.Errors(schema, value);
  return error?.keyword === "type"
    ? `must be ${TYPE_NAMES[type] ?? type}`
    : (error?.message ?? "is not valid");
}
