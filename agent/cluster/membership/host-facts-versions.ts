import type { Version } from "./message-schemas.ts";

export function isNewer(a: Version, b: Version): boolean {
  return a[0] === b[0] ? a[1] > b[1] : a[0] > b[0];
}

export function nextVersion([starts, count]: Version): Version {
  return [starts, count + 1];
}
