/** Field names whose values are never logged, at any depth. Matching ignores case, `-` and `_`. */
const SECRET_NAMES: ReadonlySet<string> = new Set(
  [
    "authorization",
    "cookie",
    "set-cookie",
    "credentials",
    "password",
    "passphrase",
    "secret",
    "token",
    "api-key",
    "private-key",
    "verifier",
    "salt",
    "stored-key",
    "server-key",
    "client-proof",
    "client-key",
    "proof",
    "server-signature",
    "x-auth-token",
    "x-subject-token",
  ].map(normalizeName),
);

const MASK = "[secret]";
/** Join tokens have a recognizable prefix, so they are masked in any string. */
const JOIN_TOKEN = /\bmuster1\.[A-Za-z0-9_-]{16,}/g;
const TOKEN_PREFIX = "muster1.";
/** Log fields nested deeper than this are omitted, so that nothing is logged unchecked. */
const DEPTH_MAX = 6;

/** Masks secrets in log fields. Detection is by field name, so never log a secret under another name. */
export function maskSecrets(fields: object): Record<string, unknown> {
  return masked(fields, 0) as Record<string, unknown>;
}

function masked(value: unknown, depth: number): unknown {
  if (typeof value === "string") {
    return value.includes(TOKEN_PREFIX) ? value.replaceAll(JOIN_TOKEN, MASK) : value;
  }
  if (Array.isArray(value)) {
    return depth >= DEPTH_MAX ? "[deep]" : value.map((item) => masked(item, depth + 1));
  }
  if (!isPlainObject(value)) return value; // Errors, buffers and class instances are left to pino's serializers.
  if (depth >= DEPTH_MAX) return "[deep]";
  const fields = value as Readonly<Record<string, unknown>>;
  // Most log lines contain no secrets, so copy the object only when a field needs masking.
  let copy: Record<string, unknown> | null = null;
  for (const name of Object.keys(fields)) {
    const inner = fields[name];
    const maskedValue = isSecret(name) ? MASK : masked(inner, depth + 1);
    if (maskedValue !== inner) (copy ??= { ...fields })[name] = maskedValue;
  }
  return copy ?? fields;
}

export function isPlainObject(value: unknown): value is object {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === Object.prototype || prototype === null;
}

/** Caches whether a field name is secret. Bounded, because field names can come from external input. */
const secretNameCache = new Map<string, boolean>();
const CACHED_NAMES_MAX = 1000;

function isSecret(name: string): boolean {
  const known = secretNameCache.get(name);
  if (known !== undefined) return known;
  const secret = SECRET_NAMES.has(normalizeName(name));
  if (secretNameCache.size < CACHED_NAMES_MAX) secretNameCache.set(name, secret);
  return secret;
}

function normalizeName(name: string): string {
  return name.toLowerCase().replaceAll(/[-_]/g, "");
}
