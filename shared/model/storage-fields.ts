import { Type, type Static } from "typebox";

import { ENGINES, EngineKind } from "./engine-kinds.ts";
import { canonicalLocale, isKnownLocale, Locale } from "./locales.ts";
import { parseMemorySize } from "./memory-size.ts";
import { Nullable } from "./nullable.ts";
import { POSTGRES_DISK_BYTES, POSTGRES_OPTIONS, postgresOptionsOf } from "./postgres-options.ts";
import { Collation } from "./engine-installations.ts";

// The fields of a database whose engine has the trait `hasStorageFields`. Users and jobs see them as fields, and the
// registry and backups store them among the engine options.

type Options = Readonly<Record<string, unknown>>;

/** The smallest `disk` that holds an empty database and its WAL. */
const DISK_MIB_MIN = 256;
const MEMORY_MIB_MIN = 64;
const MIB = 2 ** 20;

export const Extensions = Type.Array(
  Type.String({
    pattern: "^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$",
    description: "an extension's name, such as vector or pg_trgm",
  }),
  { maxItems: 32 },
);
export const MajorVersion = Type.Integer({ minimum: 1, maximum: 999 });

/** In a change, an absent field keeps its value. */
export const StorageFields = Type.Object({
  /** The space that each replica reserves, in bytes. Null means the default. */
  disk: Type.Optional(Nullable(Type.Integer({ minimum: 1 }))),
  extensions: Type.Optional(Extensions),
  /** The major version of the data. */
  version: Type.Optional(MajorVersion),
  locale: Type.Optional(Locale),
  /** Muster records it from the hosts. */
  collation: Type.Optional(Collation),
});
export type StorageFields = Readonly<Static<typeof StorageFields>>;

const OWN_OPTIONS: readonly string[] = [
  POSTGRES_OPTIONS.disk,
  POSTGRES_OPTIONS.extensions,
  POSTGRES_OPTIONS.version,
  POSTGRES_OPTIONS.locale,
  POSTGRES_OPTIONS.collation,
];

/** Returns those of the fields that are set, without other properties. */
export function storageFieldsIn({
  disk,
  extensions,
  version,
  locale,
  collation,
}: {
  readonly [Field in keyof StorageFields]?: StorageFields[Field] | undefined;
}): StorageFields {
  return {
    ...(disk !== undefined && { disk }),
    ...(extensions !== undefined && { extensions: [...new Set(extensions)] }),
    ...(version !== undefined && { version }),
    ...(locale !== undefined && { locale: canonicalLocale(locale) }),
    ...(collation !== undefined && { collation }),
  };
}

/** Returns the engine options that store the fields. Null resets one. */
export function optionsOfStorage({ disk, extensions, version, locale, collation }: StorageFields): Options {
  return {
    ...(disk !== undefined && { [POSTGRES_OPTIONS.disk]: disk }),
    ...(extensions !== undefined && { [POSTGRES_OPTIONS.extensions]: extensions.join(",") || null }),
    ...(version !== undefined && { [POSTGRES_OPTIONS.version]: version }),
    ...(locale !== undefined && { [POSTGRES_OPTIONS.locale]: locale }),
    ...(collation !== undefined && { [POSTGRES_OPTIONS.collation]: collation }),
  };
}

/** Separates stored engine options into the fields and the remaining options. */
export function splitStorage(
  engine: EngineKind,
  stored: Options,
): { readonly storage: StorageFields; readonly options: Options } {
  if (!ENGINES[engine].hasStorageFields) return { storage: {}, options: stored };
  const { extensions, major, locale } = postgresOptionsOf(stored);
  const collation = stored[POSTGRES_OPTIONS.collation];
  return {
    storage: storageFieldsIn({
      disk: parseMemorySize(stored[POSTGRES_OPTIONS.disk]) ?? undefined,
      extensions: extensions.length === 0 ? undefined : [...extensions],
      version: major ?? undefined,
      locale: locale ?? undefined,
      collation: typeof collation === "string" ? collation : undefined,
    }),
    options: Object.fromEntries(Object.entries(stored).filter(([name]) => !OWN_OPTIONS.includes(name))),
  };
}

/** Returns the bytes that each replica reserves on its host's disk. */
export function diskOf(engine: EngineKind, { disk }: StorageFields): number {
  return ENGINES[engine].hasStorageFields ? (disk ?? POSTGRES_DISK_BYTES) : 0;
}

/** A request's field that a database cannot have, with a rule that follows the field's name in a message. */
interface RefusedField {
  readonly field: keyof StorageFields | "memory" | "options";
  readonly rule: string;
}

export function refusedFieldOf(
  engine: EngineKind,
  fields: StorageFields & { readonly memory: number | null },
  options: Options = {},
): RefusedField | null {
  if (!ENGINES[engine].hasStorageFields) {
    const field = (["disk", "extensions", "version", "locale"] as const).find(
      (name) => fields[name] !== undefined,
    );
    const engines = EngineKind.enum.filter((kind) => ENGINES[kind].hasStorageFields).join(" or ");
    return field === undefined ? null : { field, rule: `needs the engine ${engines}, not ${engine}` };
  }
  if ((fields.disk ?? Infinity) < DISK_MIB_MIN * MIB)
    return { field: "disk", rule: `must be at least ${DISK_MIB_MIN}M` };
  if ((fields.memory ?? Infinity) < MEMORY_MIB_MIN * MIB)
    return { field: "memory", rule: `must be at least ${MEMORY_MIB_MIN}M` };
  if (fields.locale !== undefined && !isKnownLocale(fields.locale))
    return { field: "locale", rule: "names no known language; use a value such as en_US.UTF-8" };
  const own = Object.keys(options).find((name) => /^muster\./i.test(name));
  if (own === undefined) return null;
  return {
    field: "options",
    rule: `cannot contain ${own}; memory, disk, extensions, version and locale are fields of the database`,
  };
}

/** Names a stored option in a message. */
export function labelOfOption(name: string): string {
  return OWN_OPTIONS.includes(name) ? name.replace("muster.", "") : `option ${name}`;
}
