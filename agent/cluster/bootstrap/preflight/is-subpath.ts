import { relative, sep } from "node:path";

/** Returns whether the path is inside the directory, by lexical comparison only. */
export function isSubpath(directory: string, path: string): boolean {
  const relativePath = relative(directory, path);
  return relativePath !== "" && relativePath.split(sep)[0] !== "..";
}
