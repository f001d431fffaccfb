import { isUuid } from "#shared/lib/ids.ts";

import { refusal } from "./errors.ts";

interface Named {
  readonly id: string;
  readonly name: string;
}

/** Finds a resource by id (any case), then name, then id prefix. Null if none matches; throws if ambiguous. */
export function found<T extends Named>(items: ReadonlyMap<string, T>, identity: string): T | null {
  const exact = isUuid(identity) ? items.get(identity.toLowerCase()) : undefined;
  if (exact !== undefined) return exact;
  const called = [...items.values()].filter(({ name }) => name === identity);
  const short = identity.toLowerCase();
  const meant =
    called.length > 0 || identity === ""
      ? called
      : [...items.values()].filter(({ id }) => id.startsWith(short));
  const [first, second] = meant;
  if (second !== undefined) {
    const rule = "Please be more specific.";
    throw refusal(
      "MultipleChoices",
      `Multiple results found matching the query criteria '${identity}'. ${rule}`,
    );
  }
  return first ?? null;
}

/** Finds a resource named in the URL path, or throws a 404. */
export function demanded<T extends Named>(items: ReadonlyMap<string, T>, what: string, identity: string): T {
  const item = found(items, identity);
  if (item === null) throw missing(what, identity);
  return item;
}

export function missing(what: string, identity: string) {
  return refusal("ResourceNotFound", `The ${what} '${identity}' could not be found.`);
}

/** Finds a resource named in the request body, or throws a 400. */
export function specified<T extends Named>(items: ReadonlyMap<string, T>, what: string, identity: string): T {
  const item = found(items, identity);
  if (item === null) throw refusal("BadRequest", `The specified ${what} '${identity}' could not be found.`);
  return item;
}
