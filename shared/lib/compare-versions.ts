/** Matches a muster version: `x.y.z`, as in package.json, with an optional suffix after a dash. */
const VERSION = /^(\d{1,9})\.(\d{1,9})\.(\d{1,9})(?:-([0-9A-Za-z.-]{1,32}))?$/;

/** Matches Redis Enterprise versions such as `7.4.2-54` or `7.8`. Bootstrap requests have 4.0 to 100.0. */
const REDIS_ENTERPRISE_VERSION = /^([4-9]|[1-9]\d{1,3})(\.\d{1,9}){1,3}(-\d{1,9})?$/;

export function isVersion(text: string): boolean {
  return VERSION.test(text) || isRedisEnterpriseVersion(text);
}

/**
 * Whether a `required_version` refers to Redis Enterprise. Bootstrap templates for that product include one, and every
 * agent supports that version's requests.
 */
export function isRedisEnterpriseVersion(text: string): boolean {
  return REDIS_ENTERPRISE_VERSION.test(text);
}

/**
 * Whether `version` precedes `required`, by the three numbers and then a numeric build suffix (`7.4.2-54`). True if
 * either cannot be parsed. Both must be muster versions; Redis Enterprise uses a different scale.
 */
export function isOlder(version: string, required: string): boolean {
  const a = numbersOf(version);
  const b = numbersOf(required);
  if (a === null || b === null) return true;
  for (const [i, number] of a.entries()) {
    const other = b[i] ?? 0;
    if (number !== other) return number < other;
  }
  return false;
}

function numbersOf(version: string): readonly number[] | null {
  const [whole, x, y, z, build = ""] = VERSION.exec(version) ?? [];
  if (whole === undefined) return null;
  return [Number(x), Number(y), Number(z), /^\d{1,9}$/.test(build) ? Number(build) : 0];
}
