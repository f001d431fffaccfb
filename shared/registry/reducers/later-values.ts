import { Type, type TSchema } from "typebox";
import { Value } from "typebox/value";

// A value that an enumeration got after its command, or a text that is longer than it could be at first: older programs refuse a command with it, while newer ones would apply it, so copies of the state would
// differ. Before its level everybody refuses it.

const VALUES = "valuesSince";
const LONGER = "longerSince";

type Levels = Readonly<Record<string, number>>;

/** What these JSON Schema keywords hold are schemas, too. */
interface Parts {
  readonly [VALUES]?: Levels;
  readonly [LONGER]?: { readonly chars: number; readonly level: number };
  readonly properties?: Readonly<Record<string, TSchema>>;
  readonly patternProperties?: Readonly<Record<string, TSchema>>;
  readonly items?: TSchema | readonly TSchema[];
  readonly anyOf?: readonly TSchema[];
  readonly allOf?: readonly TSchema[];
}

/** An enumeration of which some values came later than the commands that have it, with their levels. */
export function valuesSince<S extends TSchema>(levels: Levels, enumeration: S): S {
  return Object.assign(enumeration, { [VALUES]: levels });
}

/** A text that may have more than so many characters from that level on. */
export function longerSince<S extends TSchema>(level: number, chars: number, text: S): S {
  return Object.assign(text, { [LONGER]: { chars, level } });
}

/** Whether such an enumeration or text is anywhere in a schema. */
export function hasLaterValues(schema: TSchema): boolean {
  const {
    [VALUES]: levels,
    [LONGER]: longer,
    properties = {},
    patternProperties = {},
    items = [],
    anyOf = [],
    allOf = [],
  } = schema as Parts;
  const parts = [Object.values(properties), Object.values(patternProperties), items, anyOf, allOf].flat();
  return levels !== undefined || longer !== undefined || parts.some(hasLaterValues);
}

/** Those that a value has, with their levels. */
export function laterValues(
  schema: TSchema,
  value: unknown,
): readonly (readonly [text: string, level: number])[] {
  const { properties = {}, patternProperties = {}, items, anyOf = [], allOf = [] } = schema as Parts;
  const found = typeof value === "string" ? laterText(schema, value) : [];
  const same = [...anyOf, ...allOf].flatMap((one) => laterValues(one, value));
  if (Array.isArray(value)) {
    const inner = value.flatMap((one, i) => {
      const item = Array.isArray(items) ? (items as readonly TSchema[])[i] : (items as TSchema | undefined);
      return item === undefined ? [] : laterValues(item, one);
    });
    return [...found, ...same, ...inner];
  }
  if (typeof value !== "object" || value === null) return [...found, ...same];
  const inner = Object.entries(value).flatMap(([key, one]) => {
    const named = Object.hasOwn(properties, key) ? properties[key] : Object.values(patternProperties)[0];
    return named === undefined ? [] : laterValues(named, one);
  });
  return [...found, ...same, ...inner];
}

function laterText(schema: TSchema, text: string): readonly (readonly [text: string, level: number])[] {
  const { [VALUES]: levels = {}, [LONGER]: longer } = schema as Parts;
  if (longer === undefined) return Object.entries(levels).filter(([value]) => value === text);
  // Counted by the same check as in programs to which this is the limit.
  const isShort = Value.Check(Type.String({ maxLength: longer.chars }), text);
  return isShort ? [] : [[`a text of more than ${longer.chars} characters`, longer.level]];
}
