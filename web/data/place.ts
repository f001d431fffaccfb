import { Store } from "./store.ts";

/** The steps after `#/`. The page is at `/` alone: all other paths are those of APIs. */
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
