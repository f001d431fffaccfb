import { RE2JS, RE2JSException } from "re2js";

/** Tests a record against a Ganeti query filter; `valueOf` returns the record's fields. */
type Matcher = (valueOf: (field: string) => unknown) => boolean;

/** Charges work, in short-string comparisons, against a budget. Throws to abort the work. */
export type ChargeCost = (comparisons: number) => void;

const NESTING_MAX = 16;
const PATTERN_CHARS_MAX = 256;
const INSTRUCTIONS_MAX = 4096;
/** Cost of compiling one character or instruction of a pattern, in short-string comparisons. */
const COMPILE_COST = 200;
/** Cost of running one instruction on one character. */
const RUN_COST = 2;

export class FilterError extends Error {}

/** Creates a work budget for compiling and running a query filter. Throws `FilterError` when exhausted. */
export function filterBudget(comparisonsMax: number): ChargeCost {
  let left = comparisonsMax;
  return (comparisons) => {
    left -= comparisons;
    if (left < 0)
      throw new FilterError(
        `the filter needs more than ${comparisonsMax} comparisons; simplify its patterns, or split the query`,
      );
  };
}

const COMPARATORS: Readonly<Record<string, (value: unknown, operand: unknown) => boolean>> = {
  "=": equal,
  "==": equal,
  "!=": (value, operand) => !equal(value, operand),
  "<": (value, operand) => isBefore(value, operand),
  ">": (value, operand) => isBefore(operand, value),
  "<=": (value, operand) => isBefore(value, operand) || value === operand,
  ">=": (value, operand) => isBefore(operand, value) || value === operand,
  "=[]": (value, operand) => Array.isArray(value) && value.some((item) => equal(item, operand)),
};

/**
 * Compiles a Ganeti query filter such as `["|", ["=", "name", "node1"], ["?", "offline"]]`. A missing filter matches
 * everything. `fields` lists the valid fields; null allows any. `spend` is null for a stored filter, to which no
 * limits apply because it has been accepted. Throws `FilterError`.
 */
export function matcherOf(
  filter: unknown,
  fields: ReadonlySet<string> | null,
  spend: ChargeCost | null,
  depth = 0,
): Matcher {
  if (filter === null || filter === undefined) return () => true;
  if (!Array.isArray(filter) || filter.length === 0)
    throw new FilterError("a filter is a list that begins with an operator");
  if (depth > NESTING_MAX) throw new FilterError(`filters nest at most ${NESTING_MAX} deep`);
  const [operator, ...rest] = filter as readonly unknown[];
  const inner = (one: unknown): Matcher => matcherOf(one ?? [], fields, spend, depth + 1);
  if (operator === "|" || operator === "&") {
    const parts = rest.map(inner);
    return (valueOf) => {
      spend?.(1);
      return operator === "|" ? parts.some((part) => part(valueOf)) : parts.every((part) => part(valueOf));
    };
  }
  if (operator === "!" && rest.length === 1) {
    const part = inner(rest[0]);
    return (valueOf) => {
      spend?.(1);
      return !part(valueOf);
    };
  }
  return compileComparison(String(operator), rest, fields, spend);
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

function compileComparison(
  operator: string,
  rest: readonly unknown[],
  fields: ReadonlySet<string> | null,
  spend: ChargeCost | null,
): Matcher {
  const compare = COMPARATORS[operator];
  const isKnown = compare !== undefined || operator === "?" || operator === "=~";
  if (!isKnown) throw new FilterError(`Unknown filter operand '${operator}'`);
  const [field, operand] = rest;
  if (typeof field !== "string" || rest.length !== (operator === "?" ? 1 : 2))
    throw new FilterError(`'${operator}' wants a field${operator === "?" ? "" : " and a value"}`);
  if (fields?.has(field) === false) throw new FilterError(`Unknown field '${field}'`);
  const read = (valueOf: (field: string) => unknown): unknown => {
    const value = valueOf(field);
    spend?.(Array.isArray(value) ? 1 + value.length : 1);
    return value;
  };
  if (compare !== undefined) return (valueOf) => compare(read(valueOf), operand);
  if (operator === "?") return (valueOf) => isTruthy(read(valueOf));
  const pattern = compilePattern(String(operand), spend);
  return (valueOf) => {
    const value = read(valueOf);
    if (typeof value !== "string") return false;
    // At worst, every instruction runs for every character.
    spend?.(value.length * pattern.programSize() * RUN_COST);
    // `test` builds an automaton, whose worst case is several times slower and holds megabytes.
    return pattern.matcher(value).find();
  };
}

/** RE2 takes linear time, whereas `RegExp` can backtrack exponentially and block the agent. */
function compilePattern(source: string, spend: ChargeCost | null): RE2JS {
  if (spend !== null && source.length > PATTERN_CHARS_MAX)
    throw new FilterError(`a pattern has at most ${PATTERN_CHARS_MAX} characters`);
  try {
    // Classes such as `\p{L}` would take milliseconds to compile.
    const pattern = RE2JS.compile(source, RE2JS.DISABLE_UNICODE_GROUPS);
    if (spend !== null && pattern.programSize() > INSTRUCTIONS_MAX)
      throw new FilterError(`'${source}' is too large; lower its repeat counts`);
    spend?.((source.length + pattern.programSize()) * COMPILE_COST);
    return pattern;
  } catch (error) {
    if (!(error instanceof RE2JSException)) throw error;
    throw new FilterError(
      `'${source}' is not a regular expression in RE2's syntax without backreferences, lookaround and \\p`,
    );
  }
}

/** Equality in a query filter. As throughout Ganeti's API, a dotted name also equals its leading labels. */
function equal(value: unknown, operand: unknown): boolean {
  if (value === operand) return true;
  return (
    typeof value === "string" &&
    typeof operand === "string" &&
    value.length > operand.length &&
    value[operand.length] === "." &&
    value.startsWith(operand)
  );
}

function isBefore(one: unknown, other: unknown): boolean {
  if (typeof one === "number" && typeof other === "number") return one < other;
  return typeof one === "string" && typeof other === "string" && one < other;
}

/** Python truthiness: empty lists and strings are false. */
function isTruthy(value: unknown): boolean {
  return Array.isArray(value) ? value.length > 0 : Boolean(value);
}
