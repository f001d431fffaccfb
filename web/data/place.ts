import { Store } from "./store.ts";

/**
 * The route segments after `#/`. The dashboard uses hash routing because every path other than `/` belongs to an API.
 */
export const place = new Store(stepsNow());
addEventListener("hashchange", () => place.set(stepsNow()));

export function linkTo(...steps: readonly (string | number)[]): string {
  return `#/${steps.map(encodeURIComponent).join("/")}`;
}

function stepsNow(): readonly string[] {
  try {
    return location.hash.slice(2).split("/").map(decodeURIComponent);
  } catch {
    return ["unknown"];
  }
}
