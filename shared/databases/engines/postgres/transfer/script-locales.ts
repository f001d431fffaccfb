import {
  canonicalLocale,
  DEFAULT_LOCALE,
  icuLocaleOf,
  isKnownLocale,
  localeOfIcu,
} from "#shared/model/locales.ts";
import { outerTokensOf } from "./statement-tokens.ts";

// Reads the locales that a dump depends on.

const LIBC_NAME = String.raw`[a-z]{2,3}_[A-Z]{2}(?:\.[\w-]+)?`;
const COLLATE = new RegExp(String.raw`\b(?:COLLATE|collate)\s+(?:"?pg_catalog"?\.)?"(${LIBC_NAME})"`, "g");
const LIBC_COLLATION = new RegExp(String.raw`\(provider = libc, locale = '(${LIBC_NAME})'\);$`);

/** `locale` is null if muster has none that sorts as the `stated` one. */
export interface StatedLocale {
  readonly stated: string;
  readonly locale: string | null;
}

/** Returns what a `CREATE DATABASE` states, or null if it leaves the locale to its server. */
export function localeStatedBy(statement: string): StatedLocale | null {
  const tokens = outerTokensOf(statement)
    .slice(3)
    .filter(({ text }) => text !== "=");
  const valueOf = (option: string): string | undefined => {
    const at = tokens.findIndex(({ word }) => word === option);
    return at === -1 ? undefined : tokens[at + 1]?.text.replaceAll(/^['"]|['"]$/g, "");
  };
  const provider = valueOf("LOCALE_PROVIDER")?.toLowerCase() ?? "libc";
  const stated =
    valueOf(provider === "libc" ? "LC_COLLATE" : `${provider.toUpperCase()}_LOCALE`) ?? valueOf("LOCALE");
  if (stated === undefined) return null;
  if (valueOf("ICU_RULES") !== undefined) return { stated: `${stated} with rules of its own`, locale: null };
  const isAsciiOnly = /^(?:C|POSIX)$/.test(valueOf("LC_CTYPE") ?? stated);
  // The built-in provider has only the order of code points.
  if (provider === "builtin" || /^(?:C|POSIX)(?:\.|$)/.test(stated))
    return { stated, locale: isAsciiOnly ? "C" : DEFAULT_LOCALE };
  const locale = provider === "icu" ? localeOfIcu(stated.replace(/\..*/, "")) : canonicalLocale(stated);
  return { stated, locale: isKnownLocale(locale) && !stated.includes("@") ? locale : null };
}

/** Returns the C library's collations that a statement uses, which a host need not have, with their ICU locales. */
export function collationsUsedBy(statement: string): ReadonlyMap<string, string> {
  const names = [...statement.matchAll(COLLATE)].map(([, name = ""]) => name);
  return new Map(names.map((name) => [name, icuLocaleOf(name) ?? ""]));
}

/** Makes a `CREATE COLLATION` independent of the host's locales. */
export function withIcuCollation(statement: string): string {
  if (!statement.startsWith("CREATE COLLATION ")) return statement;
  return statement.replace(
    LIBC_COLLATION,
    (_, name: string) => `(provider = icu, locale = '${icuLocaleOf(name)}');`,
  );
}
