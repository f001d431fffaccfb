import { patternOf, type Spend } from "./pattern.ts";

/** Whether a record is asked for; the argument gives its fields. */
type Matches = (valueOf: (field: string) => unknown) => boolean;

const NESTING_MAX = 16;

/** A filter is wrong; the message says what of it. */
export class FilterFault extends Error {}

/** A budget for compiling a filter and for all its matches. Throws FilterFault once it is used up. */
export function filterBudget(comparisonsMax: number): Spend {
  let left = comparisonsMax;
  return (comparisons) => {
    left -= comparisons;
    if (left < 0)
      throw new FilterFault(
        `it needs more than ${comparisonsMax} comparisons; simplify its patterns, or split the query`,
      );
  };
}

const COMPARED: Readonly<Record<string, (value: unknown, wanted: unknown) => boolean>> = {
  "=": equal,
  "==": equal,
  "!=": (value, wanted) => !equal(value, wanted),
  "<": (value, wanted) => isBefore(value, wanted),
  ">": (value, wanted) => isBefore(wanted, value),
  "<=": (value, wanted) => isBefore(value, wanted) || value === wanted,
  ">=": (value, wanted) => isBefore(wanted, value) || value === wanted,
  "=[]": (value, wanted) => Array.isArray(value) && value.some((item) => equal(item, wanted)),
};

/**
 * Ganeti's query filters: `["|", ["=", "name", "node1"], ["?", "offline"]]`. No filter asks for all. Throws FilterFault. `fields`: those that
 * there are; null: whatever a record has.
 */
export function matcherOf(
  filter: unknown,
  fields: ReadonlySet<string> | null,
  spend: Spend = () => undefined,
  depth = 0,
): Matches {
  if (filter === null || filter === undefined) return () => true;
  if (!Array.isArray(filter) || filter.length === 0)
    throw new FilterFault("a filter is a list that begins with an operator");
  if (depth > NESTING_MAX) throw new FilterFault(`filters nest at most ${NESTING_MAX} deep`);
  const [operator, ...rest] = filter as readonly unknown[];
  const inner = (one: unknown): Matches => matcherOf(one ?? [], fields, spend, depth + 1);
  if (operator === "|" || operator === "&") {
    const parts = rest.map(inner);
    return (valueOf) => {
      spend(1);
      return operator === "|" ? parts.some((part) => part(valueOf)) : parts.every((part) => part(valueOf));
    };
  }
  if (operator === "!" && rest.length === 1) {
    const part = inner(rest[0]);
    return (valueOf) => {
      spend(1);
      return !part(valueOf);
    };
  }
  return compared(String(operator), rest, fields, spend);
}

/**
 * Whether a filter has a part that `matcherOf` accepts and then fails on: an inherited property as its operator, or an object that has no text. The API
 * refuses these, because `matcherOf` decides log entries and must agree with older agents.
 */
export function isMalformed(filter: unknown, depth = 0): boolean {
  if (!Array.isArray(filter) || filter.length === 0 || depth > NESTING_MAX) return false;
  const [operator, ...rest] = filter as readonly unknown[];
  if (typeof operator !== "string" || operator in Object.prototype) return true;
  if (["|", "&", "!"].includes(operator)) return rest.some((part) => isMalformed(part, depth + 1));
  return operator === "=~" && typeof rest[1] === "object" && rest[1] !== null;
}

function compared(
  operator: string,
  rest: readonly unknown[],
  fields: ReadonlySet<string> | null,
  spend: Spend,
): Matches {
  const compare = COMPARED[operator];
  const isKnown = compare !== undefined || operator === "?" || operator === "=~";
  if (!isKnown) throw new FilterFault(`Unknown filter operand '${operator}'`);
  const [field, wanted] = rest;
  if (typeof field !== "string" || rest.length !== (operator === "?" ? 1 : 2))
    throw new FilterFault(`'${operator}' wants a field${operator === "?" ? "" : " and a value"}`);
  if (fields?.has(field) === false) throw new FilterFault(`Unknown field '${field}'`);
  const read = (valueOf: (field: string) => unknown): unknown => {
    const value = valueOf(field);
    spend(Array.isArray(value) ? 1 + value.length : 1);
    return value;
  };
  if (compare !== undefined) return (valueOf) => compare(read(valueOf), wanted);
  if (operator === "?") return (valueOf) => isTrue(read(valueOf));
  const finds = patternOf(String(wanted), spend);
  if (finds === null)
    throw new FilterFault(`'${String(wanted)}' is not a regular expression that is understood here`);
  return (valueOf) => {
    const value = read(valueOf);
    return typeof value === "string" && finds(value);
  };
}

/** A name also by its first labels, as everywhere in this API. */
function equal(value: unknown, wanted: unknown): boolean {
  if (value === wanted) return true;
  return (
    typeof value === "string" &&
    typeof wanted === "string" &&
    value.length > wanted.length &&
    value[wanted.length] === "." &&
    value.startsWith(wanted)
  );
}

function isBefore(one: unknown, other: unknown): boolean {
  if (typeof one === "number" && typeof other === "number") return one < other;
  return typeof one === "string" && typeof other === "string" && one < other;
}

/** As in Python: nothing empty is. */
function isTrue(value: unknown): boolean {
  return Array.isArray(value) ? value.length > 0 : Boolean(value);
}
