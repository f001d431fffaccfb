import { isUuid } from "#shared/lib/ids.ts";

import { badRequest, senlinError } from "./errors.ts";

interface Named {
  readonly id: string;
  readonly name: string;
}

/** Finds a resource by id (any case), then name, then id prefix. Null if none matches; throws if ambiguous. */
export function findResource<T extends Named>(items: ReadonlyMap<string, T>, identity: string): T | null {
  const exact = isUuid(identity) ? items.get(identity.toLowerCase()) : undefined;
  if (exact !== undefined) return exact;
  const named = [...items.values()].filter(({ name }) => name === identity);
  const short = identity.toLowerCase();
  const matches =
    named.length > 0 || identity === ""
      ? named
      : [...items.values()].filter(({ id }) => id.startsWith(short));
  const [first, second] = matches;
  if (second !== undefined) {
    const why = `Multiple results found matching the query criteria '${identity}'.`;
    throw senlinError("MultipleChoices", `${why} Please be more specific.`);
  }
  return first ?? null;
}

/** Finds a resource named in the URL path, or throws a 404. */
export function requireResource<T extends Named>(
  items: ReadonlyMap<string, T>,
  what: string,
  identity: string,
): T {
  const item = findResource(items, identity);
  if (item === null) throw resourceNotFound(what, identity);
  return item;
}

export function resourceNotFound(what: string, identity: string) {
  return senlinError("ResourceNotFound", `The ${what} '${identity}' could not be found.`);
}

/** Finds a resource named in the request body, or throws a 400. */
export function requireReferenced<T extends Named>(
  items: ReadonlyMap<string, T>,
  what: string,
  identity: string,
): T {
  const item = findResource(items, identity);
  if (item === null) throw badRequest(`The specified ${what} '${identity}' could not be found.`);
  return item;
}
