/** Whether an absolute path is a folder, or lies below it. Both as they are written, without `.` and `..`. */
export function isUnder(path: string, folder: string): boolean {
  const base = folder.replace(/\/+$/, "");
  return path === base || path.startsWith(`${base}/`);
}

/** Whether the root helper accepts a path for a unit's settings. */
export function isPlain(path: string): boolean {
  return !/[:"'\\%\p{Cc}]| (?:\/|$)/u.test(path);
}
