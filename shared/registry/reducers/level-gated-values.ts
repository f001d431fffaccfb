import { Type, type TSchema } from "typebox";
import { Value } from "typebox/value";

// Gates new enum values and raised string lengths by rules level. Older agents reject such commands while newer ones
// would apply them and diverge, so all agents reject them below their level.

const VALUES = "valuesSince";
const LONGER = "longerSince";

type Levels = Readonly<Record<string, number>>;

/** A schema's rules level annotations, and the JSON Schema keywords that contain subschemas. */
interface SchemaKeywords {
  readonly [VALUES]?: Levels;
  readonly [LONGER]?: { readonly chars: number; readonly level: number };
  readonly properties?: Readonly<Record<string, TSchema>>;
  readonly patternProperties?: Readonly<Record<string, TSchema>>;
  readonly items?: TSchema | readonly TSchema[];
  readonly anyOf?: readonly TSchema[];
  readonly allOf?: readonly TSchema[];
}

/** Annotates an enum with the rules levels that introduced some of its values. */
export function valuesSince<S extends TSchema>(levels: Levels, enumeration: S): S {
  return Object.assign(enumeration, { [VALUES]: levels });
}

/** Marks a string schema as allowing more than `chars` characters only from `level` on. */
export function longerSince<S extends TSchema>(level: number, chars: number, text: S): S {
  return Object.assign(text, { [LONGER]: { chars, level } });
}

export function hasLevelGatedValues(schema: TSchema): boolean {
  const {
    [VALUES]: levels,
    [LONGER]: longer,
    properties = {},
    patternProperties = {},
    items = [],
    anyOf = [],
    allOf = [],
  } = schema as SchemaKeywords;
  const parts = [Object.values(properties), Object.values(patternProperties), items, anyOf, allOf].flat();
  return levels !== undefined || longer !== undefined || parts.some(hasLevelGatedValues);
}

export function levelGatedValues(
  schema: TSchema,
  value: unknown,
): readonly (readonly [text: string, level: number])[] {
  const { properties = {}, patternProperties = {}, items, anyOf = [], allOf = [] } = schema as SchemaKeywords;
  const found = typeof value === "string" ? gatedString(schema, value) : [];
  const same = [...anyOf, ...allOf].flatMap((one) => levelGatedValues(one, value));
  if (Array.isArray(value)) {
    const inner = value.flatMap((one, i) => {
      const item = Array.isArray(items) ? (items as readonly TSchema[])[i] : (items as TSchema | undefined);
      return item === undefined ? [] : levelGatedValues(item, one);
    });
    return [...found, ...same, ...inner];
  }
  if (typeof value !== "object" || value === null) return [...found, ...same];
  const inner = Object.entries(value).flatMap(([key, one]) => {
    const named = Object.hasOwn(properties, key) ? properties[key] : Object.values(patternProperties)[0];
    return named === undefined ? [] : levelGatedValues(named, one);
  });
  return [...found, ...same, ...inner];
}

function gatedString(schema: TSchema, text: string): readonly (readonly [text: string, level: number])[] {
  const { [VALUES]: levels = {}, [LONGER]: longer } = schema as SchemaKeywords;
  if (longer === undefined) return Object.entries(levels).filter(([value]) => value === text);
  // Measure the string with the same validator that older agents use for their length limit.
  const isShort = Value.Check(Type.String({ maxLength: longer.chars }), text);
  return isShort ? [] : [[`a text of more than ${longer.chars} characters`, longer.level]];
}
