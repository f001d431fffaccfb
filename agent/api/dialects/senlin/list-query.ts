import type { FastifyRequest } from "fastify";

import { isUuid } from "#shared/lib/ids.ts";

import { malformed } from "./errors.ts";

type Key = string | number | boolean | null;

export interface Listing<T> {
  readonly id: (item: T) => string;
  /** Exact-match filters; repeated values are ORed. `read` parses a value and throws if it is invalid. */
  readonly filters: Readonly<
    Record<string, { readonly of: (item: T) => Key; readonly read?: (text: string, key: string) => Key }>
  >;
  /** The keys that a list request can sort by; the first is the default. */
  readonly sorts: Readonly<Record<string, (item: T) => Key>>;
  /** Whether errors quote the name of an unknown parameter. */
  readonly quotesParams?: true;
  /** The list accepts no pagination or project parameters. */
  readonly isUnpaged?: true;
}

type Query = Readonly<Record<string, string | readonly string[] | undefined>>;

/** Filters, sorts and paginates items according to the query. Throws for invalid parameters. */
export function applyListQuery<T>(
  { query }: Pick<FastifyRequest, "query">,
  items: Iterable<T>,
  listing: Listing<T>,
): readonly T[] {
  const { id, filters, isUnpaged = false, quotesParams = false } = listing;
  const given = query as Query;
  const paging = ["sort", ...(isUnpaged ? [] : ["limit", "marker", "global_project"])];
  const unknownKey = Object.keys(given).find((key) => !paging.includes(key) && !Object.hasOwn(filters, key));
  if (unknownKey !== undefined)
    throw malformed(`Invalid parameter ${quotesParams ? `'${unknownKey}'` : unknownKey}`);
  const limit = parseLimit(last(given["limit"]));
  const marker = last(given["marker"]) ?? null;
  if (marker !== null && !isUuid(marker))
    throw malformed(`The value for marker is not a valid UUID: '${marker}'.`);
  queryFlag(given, "global_project");
  const order = comparatorOf(last(given["sort"]) ?? "", listing);
  const tests = Object.entries(filters).flatMap(([key, { of, read = (text: string) => text }]) => {
    const desired = new Set([given[key] ?? []].flat().map((text) => read(text, key)));
    return desired.size === 0 ? [] : [(item: T) => desired.has(of(item) ?? "")];
  });
  const found = [...items].filter((item) => tests.every((test) => test(item))).sort(order);
  const after = marker === null ? -1 : found.findIndex((item) => id(item) === marker.toLowerCase());
  return found.slice(after + 1, limit === null ? undefined : after + 1 + limit);
}

export function oneOf(words: readonly string[], aliases: Readonly<Record<string, string>> = {}) {
  return (text: string): string => {
    const word = Object.hasOwn(aliases, text) ? aliases[text] : text;
    if (word === undefined || !words.includes(word)) throw malformed(`Field value ${text} is invalid`);
    return word;
  };
}

export function queryFlag(query: Query, key: string): boolean | undefined {
  const text = last(query[key]);
  return text === undefined ? undefined : parseBoolean(text, key);
}

export function parseBoolean(text: string, key: string): boolean {
  const word = text.toLowerCase();
  if (word !== "true" && word !== "false") throw malformed(`Invalid value '${text}' specified for '${key}'`);
  return word === "true";
}

function last(value: Query[string]): string | undefined {
  return [value ?? []].flat().at(-1);
}

function parseLimit(text: string | undefined): number | null {
  if (text === undefined) return null;
  if (!/^[+-]?\d{1,15}$/.test(text)) throw malformed(`The value for limit must be an integer: '${text}'.`);
  if (Number(text) < 0) throw malformed("Value must be >= 0 for field 'limit'.");
  return Number(text);
}

function comparatorOf<T>(sort: string, { id, sorts }: Listing<T>): (a: T, b: T) => number {
  const [first = ""] = Object.keys(sorts);
  const parts = (sort === "" ? first : sort).split(",").map((part) => {
    const [key = "", dir = "asc"] = part.split(":");
    if (key === "") throw malformed("Missing sort key for 'sort'.");
    const of = Object.hasOwn(sorts, key) ? sorts[key] : undefined;
    if (of === undefined) throw malformed(`Unsupported sort key '${key}' for 'sort'.`);
    if (dir !== "asc" && dir !== "desc") throw malformed(`Unsupported sort dir '${dir}' for 'sort'.`);
    return { of, sign: dir === "asc" ? 1 : -1 };
  });
  return (a, b) => {
    for (const { of, sign } of parts) {
      const order = compareKeys(of(a), of(b));
      if (order !== 0) return order * sign;
    }
    return compareKeys(id(a), id(b));
  };
}

function compareKeys(a: Key, b: Key): number {
  if (a === b) return 0;
  if (a === null) return -1;
  if (b === null) return 1;
  return a < b ? -1 : 1;
}
