/** Whether an absolute path is the given directory or inside it. Neither may contain `.` or `..`. */
export function isUnder(path: string, directory: string): boolean {
  const base = directory.replace(/\/+$/, "");
  return path === base || path.startsWith(`${base}/`);
}

/** Whether the root helper accepts a path in a systemd unit's settings. */
export function isSafeUnitPath(path: string): boolean {
  return !/[:"'\\%\p{Cc}]| (?:\/|$)/u.test(path);
}
