import { Type, type TSchema } from "typebox";
import { Value } from "typebox/value";

// Gates new enum values and relaxed constraints by rules level. Older agents reject such commands while newer ones
// would apply them and diverge, so all agents reject them below their level.

const VALUES = "valuesSince";
const RELAXED = "relaxedSince";

type Levels = Readonly<Record<string, number>>;

interface Relaxation {
  readonly level: number;
  /** Describes what only the relaxed schema accepts. */
  readonly what: string;
  /** The constraint below the level. */
  readonly before: TSchema;
}

/** A schema's rules level annotations, and the JSON Schema keywords that contain subschemas. */
interface SchemaKeywords {
  readonly [VALUES]?: Levels;
  readonly [RELAXED]?: Relaxation;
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

/** Returns a copy of a schema that accepts values which violate `before` only from `level` on. */
export function relaxedSince<S extends TSchema>(relaxation: Relaxation, schema: S): S {
  return Type.With(schema, { [RELAXED]: relaxation }) as S;
}

/** Marks a string schema as allowing more than `chars` characters only from `level` on. */
export function longerSince<S extends TSchema>(level: number, chars: number, text: S): S {
  const before = Type.String({ maxLength: chars });
  return relaxedSince({ level, what: `a text of more than ${chars} characters`, before }, text);
}

export function hasLevelGatedValues(schema: TSchema): boolean {
  const {
    [VALUES]: levels,
    [RELAXED]: relaxed,
    properties = {},
    patternProperties = {},
    items = [],
    anyOf = [],
    allOf = [],
  } = schema as SchemaKeywords;
  const parts = [Object.values(properties), Object.values(patternProperties), items, anyOf, allOf].flat();
  return levels !== undefined || relaxed !== undefined || parts.some(hasLevelGatedValues);
}

export function levelGatedValues(
  schema: TSchema,
  value: unknown,
): readonly (readonly [text: string, level: number])[] {
  const { properties = {}, patternProperties = {}, items, anyOf = [], allOf = [] } = schema as SchemaKeywords;
  const found = gatedValue(schema, value);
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

function gatedValue(schema: TSchema, value: unknown): readonly (readonly [text: string, level: number])[] {
  const { [VALUES]: levels = {}, [RELAXED]: relaxed } = schema as SchemaKeywords;
  if (relaxed === undefined) return Object.entries(levels).filter(([known]) => known === value);
  // Check with the same validator that older agents use. A value that both schemas reject is simply invalid.
  const isNew = !Value.Check(relaxed.before, value) && Value.Check(schema, value);
  return isNew ? [[relaxed.what, relaxed.level]] : [];
}
