import { Store } from "./observable-store.ts";

/** The route segments after `#/`. Hash routing is needed because every path but `/` belongs to an API. */
export const currentRoute = new Store(parseHash());
addEventListener("hashchange", () => currentRoute.set(parseHash()));

export function linkTo(...segments: readonly (string | number)[]): string {
  return `#/${segments.map(encodeURIComponent).join("/")}`;
}

function parseHash(): readonly string[] {
  try {
    return location.hash.slice(2).split("/").map(decodeURIComponent);
  } catch {
    return ["unknown"];
  }
}
