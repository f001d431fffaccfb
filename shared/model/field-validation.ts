import type { TSchema } from "typebox";
import { Value } from "typebox/value";

import { closestMatch } from "#shared/lib/closest-match.ts";

/** Validation rules for a user-written object: each field's schema, and an error phrase that follows the value. */
export type Fields = Readonly<Record<string, { readonly schema: TSchema; readonly rule: string }>>;

type Item = Readonly<Record<string, unknown>>;

/** Drops null and empty values, as left by templates, and parses quoted integers and booleans. */
export function normalizeFields(item: Item, fields: Fields): Item {
  const given = Object.entries(item).filter(([, value]) => value !== null && value !== "");
  return Object.fromEntries(
    given.map(([key, value]) => {
      const schema: { readonly type?: unknown } = (Object.hasOwn(fields, key) && fields[key]?.schema) || {};
      return [key, typeof value === "string" ? coerceText(value, schema.type) : value];
    }),
  );
}

function coerceText(text: string, type: unknown): unknown {
  const trimmed = text.trim();
  if (type === "integer" && /^\d{1,15}$/.test(trimmed)) return Number(trimmed);
  if (type === "boolean" && /^(true|false)$/i.test(trimmed)) return trimmed.toLowerCase() === "true";
  return trimmed;
}

export function* fieldErrors(item: Item, fields: Fields, required: readonly string[]): Generator<string> {
  for (const key of required) if (!Object.hasOwn(item, key)) yield `\`${key}\` is missing`;
  for (const [key, value] of Object.entries(item)) {
    const field = Object.hasOwn(fields, key) ? fields[key] : undefined;
    if (field === undefined) {
      const suggestion = closestMatch(key, Object.keys(fields));
      yield `\`${key}\` is not a known key${suggestion === null ? "" : `; did you mean ${suggestion}?`}`;
    } else if (!Value.Check(field.schema, value)) {
      yield `\`${key}\`: ${JSON.stringify(value)} ${field.rule}`;
    }
  }
}
