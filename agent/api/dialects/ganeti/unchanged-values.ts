import { canonicalJson } from "#shared/lib/canonical-json.ts";

/**
 * Returns whether `given` only repeats current values. Clients send whole records back after editing one field, so
 * unchanged read-only fields must be accepted.
 */
export function isUnchanged(given: unknown, current: unknown): boolean {
  if (typeof given !== "object" || given === null) return given === current;
  if (Array.isArray(given)) return canonicalJson(given) === canonicalJson(current ?? []);
  const known = (current ?? {}) as Readonly<Record<string, unknown>>;
  return Object.entries(given).every(([key, value]) => isUnchanged(value, known[key]));
}
