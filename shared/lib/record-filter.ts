import { patternOf, type Spend } from "./pattern.ts";

/** Tests a record against a filter; `valueOf` returns the record's fields. */
type Matches = (valueOf: (field: string) => unknown) => boolean;

const NESTING_MAX = 16;

/** Thrown for an invalid filter. */
export class FilterFault extends Error {}

/** Creates a work budget for compiling and running a filter. Throws `FilterError` when exhausted. */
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
 * Compiles a Ganeti query filter such as `["|", ["=", "name", "node1"], ["?", "offline"]]`. A missing filter matches
 * everything. `fields` lists the valid fields; null allows any. Throws `FilterError`.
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
 * Detects filters that `matcherOf` accepts but then fails on: an inherited property as the operator, or an object as
 * the pattern. The API rejects them, because `matcherOf` runs when log entries are applied and must behave as in older
 * agents.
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

/** Compares values. As throughout Ganeti's API, a dotted name also equals its leading labels. */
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

/** Python truthiness: empty lists and strings are false. */
function isTrue(value: unknown): boolean {
  return Array.isArray(value) ? value.length > 0 : Boolean(value);
}
