import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { JobFilter } from "#shared/registry/records/job-filter.ts";
import { recordSet, type Touched } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// Job filters of rules levels up to 6 have patterns in a syntax that differs from RE2's in corner cases: `\s` includes
// Unicode's spaces, a class has no named parts and its ranges follow UTF-16's order, a count with nothing to repeat is
// literal text, and nested counts may multiply to more than 1,000. All other patterns stay as they are.

const SPACE = String.raw`\s\v\xA0\x{1680}\x{2000}-\x{200A}\x{2028}\x{2029}\x{202F}\x{205F}\x{3000}\x{FEFF}`;
const NOT_SPACE = String.raw`\x00-\x08\x0E-\x1F!-\x9F\xA1-\x{167F}\x{1681}-\x{1FFF}\x{200B}-\x{2027}\x{202A}-\x{202E}\x{2030}-\x{205E}\x{2060}-\x{2FFF}\x{3001}-\x{FEFE}\x{FF00}-\x{10FFFF}`;
/** The blocks of characters within which UTF-16's order is that of the code points. */
const UTF16_BLOCKS = [
  ["\0", "\uD7FF"],
  ["\u{10000}", "\u{10FFFF}"],
  ["\uE000", "\uFFFF"],
] as const;
/** RE2's limit on the product of nested counts. */
const REPEATS_MAX = 1000;

const MEMBER = /\\.|(.)-([^\]])|./gsu;
const ATOM = /^(?:\[\^?(?:\\.|.-[^\]]|.)(?:(?!\])(?:\\.|.-[^\]]|.))*\]|\\.|\((?:\?:)?|.)/su;
const QUANTIFIER = /^(?:[*+?]|\{(\d{1,3})(,?)(\d{0,3})\})(\??)/;

/** A part of a pattern in RE2's syntax. */
interface Part {
  readonly text: string;
  /** The highest product of nested counts in the part; 0 if it has nothing to match. */
  readonly repeats: number;
}

export function rewriteJobFilters(state: RegistryState): Touched[] {
  return [...state.jobFilters.values()].flatMap((filter) => {
    const predicates = re2PredicatesOf(state, filter);
    if (canonicalJson(predicates) === canonicalJson(filter.predicates)) return [];
    state.jobFilters.set(filter.uuid, { ...filter, predicates });
    return recordSet("jobFilters", filter.uuid);
  });
}

/** Returns a stored filter's predicates, with patterns with which RE2 matches what the filter means. */
export function re2PredicatesOf(
  { level }: Pick<RegistryState, "level">,
  { predicates }: JobFilter,
): JobFilter["predicates"] {
  return level < 7 ? predicates.map(({ of, is }) => ({ of, is: rewriteQuery(is) })) : predicates;
}

function rewriteQuery(query: unknown): unknown {
  if (!Array.isArray(query)) return query;
  const [operator, ...rest] = query as readonly unknown[];
  if (operator === "|" || operator === "&" || operator === "!") return [operator, ...rest.map(rewriteQuery)];
  if (operator !== "=~") return query;
  const [field, pattern] = rest;
  const { text } = rewriteGroup({ rest: String(pattern) });
  return text === String(pattern) ? query : [operator, field, text];
}

/** Consumes a valid pattern up to its end, or up to and including the parenthesis that closes the current group. */
function rewriteGroup(input: { rest: string }): Part {
  const take = (token: RegExp): RegExpExecArray | null => {
    const found = token.exec(input.rest);
    input.rest = input.rest.slice(found?.[0].length);
    return found;
  };
  const parts: Part[] = [];
  for (let atom = take(ATOM)?.[0]; atom !== undefined && atom !== ")"; atom = take(ATOM)?.[0]) {
    if (atom === "|") {
      parts.push({ text: atom, repeats: 0 });
      continue;
    }
    const group = atom.startsWith("(") ? rewriteGroup(input) : null;
    const part = group
      ? { ...group, text: `${atom}${group.text})` }
      : { text: rewriteAtom(atom), repeats: 1 };
    const quantifier = take(QUANTIFIER);
    parts.push(quantifier === null || part.repeats === 0 ? part : repeat(part, quantifier));
  }
  return {
    text: parts.map(({ text }) => text).join(""),
    repeats: Math.max(0, ...parts.map(({ repeats }) => repeats)),
  };
}

function repeat({ text, repeats }: Part, [quantifier, from, comma, to, lazy]: RegExpExecArray): Part {
  if (from === undefined) return { text: text + quantifier, repeats };
  const min = Number(from);
  const max = comma === "" ? min : to === "" ? null : Number(to);
  const product = repeats * (max ?? Math.max(min, 1));
  if (product <= REPEATS_MAX)
    return { text: `${text}{${min}${comma === "" ? "" : `,${max ?? ""}`}}${lazy}`, repeats: product };
  return { text: text.repeat(min) + (max === null ? `${text}*` : `${text}?`.repeat(max - min)), repeats };
}

function rewriteAtom(atom: string): string {
  if (atom === "{") return "\\{";
  if (atom === "\\s") return `[${SPACE}]`;
  if (atom === "\\S") return `[^${SPACE}]`;
  if (!atom.startsWith("[")) return rewriteEscape(atom);
  const opening = atom.startsWith("[^") ? "[^" : "[";
  const members = [...atom.slice(opening.length, -1).matchAll(MEMBER)];
  const rewritten = members.map(([member, from, to], i) => {
    if (from !== undefined && to !== undefined) return rewriteRange(from, to);
    if (member === "\\s") return SPACE;
    if (member === "\\S") return NOT_SPACE;
    if (member.startsWith("\\")) return rewriteEscape(member);
    return member === "-" && (i === 0 || i === members.length - 1) ? member : quoteInClass(member);
  });
  return `${opening}${rewritten.join("")}]`;
}

function rewriteRange(from: string, to: string): string {
  return UTF16_BLOCKS.map(([first, last]) => [from > first ? from : first, to < last ? to : last] as const)
    .filter(([first, last]) => first <= last)
    .map((ends) => ends.map(quoteInClass).join("-"))
    .join("");
}

/** RE2 allows a backslash only before ASCII characters. */
const rewriteEscape = (text: string): string => text.replace(/^\\(?=\P{ASCII})/u, "");
const quoteInClass = (char: string): string => char.replace(/[-[\\]/, "\\$&");
