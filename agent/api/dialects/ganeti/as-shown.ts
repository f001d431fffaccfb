import { canonicalJson } from "#shared/lib/order.ts";

/**
 * Returns whether `given` only repeats current values. Clients send whole records back after editing one field, so
 * unchanged read-only fields must be accepted.
 */
export function isAsShown(given: unknown, shown: unknown): boolean {
  if (typeof given !== "object" || given === null) return given === shown;
  if (Array.isArray(given)) return canonicalJson(given) === canonicalJson(shown ?? []);
  const known = (shown ?? {}) as Readonly<Record<string, unknown>>;
  return Object.entries(given).every(([key, value]) => isAsShown(value, known[key]));
}
