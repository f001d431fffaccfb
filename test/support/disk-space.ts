import { execFileSync } from "node:child_process";

/** Returns a file system's size and the space available to non-root users, in bytes, according to `df`. */
export function df(path: string): { readonly size: number; readonly available: number } {
  const args = ["--output=size,avail", "-B1", path];
  const [, numbers = ""] = execFileSync("df", args, { encoding: "utf8" }).trim().split("\n");
  const [size, available] = numbers.trim().split(/\s+/).map(Number);
  if (size === undefined || available === undefined) throw new Error(`df says nothing of ${path}`);
  return { size, available };
}
