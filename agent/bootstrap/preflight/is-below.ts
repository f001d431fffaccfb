import { relative, sep } from "node:path";

/** Returns whether the path is inside the directory, by lexical comparison only. */
export function isBelow(folder: string, path: string): boolean {
  const way = relative(folder, path);
  return way !== "" && way.split(sep)[0] !== "..";
}
