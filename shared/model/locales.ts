import { Type } from "typebox";

// A database's locale decides how it sorts text. Languages come from ICU, which PostgreSQL brings along. A locale of the
// C library would have to be generated on every host, and a replica without it could not open the database.

export const DEFAULT_LOCALE = "C.UTF-8";

const UTF_8 = String.raw`\.(?:UTF|utf)-?8`;
const LIBC_NAME = "[a-z]{2,3}_[A-Z]{2}";
const ICU_TAG = "[a-z]{2,3}(?:-[A-Za-z0-9]{1,8}){0,12}";

const PATTERN = `^(?:POSIX|(?:C|${LIBC_NAME})(?:${UTF_8})?|${ICU_TAG})$`;

export const Locale = Type.String({
  pattern: PATTERN,
  description: "a locale, such as C, C.UTF-8, en_US.UTF-8 or ICU's en-US",
});

/** Returns the one spelling of a `Locale`. */
export function canonicalLocale(locale: string): string {
  if (locale === "POSIX") return "C";
  return /[_.]/.test(locale) ? `${locale.replace(/\..*/, "")}.UTF-8` : locale;
}

/**
 * Returns the ICU locale that sorts as a canonical locale does, or null for the order of code points. The C library
 * ignores spaces, punctuation and symbols at first, which ICU does only when asked to.
 */
export function icuLocaleOf(locale: string): string | null {
  if (locale.startsWith("C")) return null;
  const [, language, region] = /^(\w+)_(\w+)/.exec(locale) ?? [];
  return language === undefined ? locale : `${language}-${region}-u-ka-shifted-kv-symbol`;
}

/** The inverse of `icuLocaleOf`. */
export function localeOfIcu(icu: string): string {
  const tag = icu.replaceAll("_", "-");
  return tag.replace(/^([a-z]+)-([A-Z]+)-u-ka-shifted-kv-symbol$/, "$1_$2.UTF-8");
}

/** PostgreSQL 15 would take a misspelled language for the root locale. */
export function isKnownLocale(locale: string): boolean {
  if (!new RegExp(PATTERN).test(locale)) return false;
  const tag = icuLocaleOf(canonicalLocale(locale));
  try {
    return tag === null || /^und\b/.test(tag) || Intl.NumberFormat.supportedLocalesOf(tag).length > 0;
  } catch {
    return false;
  }
}
