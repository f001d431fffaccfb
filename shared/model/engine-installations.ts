import { Type, type Static } from "typebox";

// What a host has installed of an engine with the trait `hasStorageFields`, whose replicas share their files' format.

const Name = Type.String({ maxLength: 64 });
export const Collation = Type.String({ maxLength: 128 });
export const INSTALLATIONS_MAX = 8;
const OTHER_EXTENSIONS_MAX = 256;

/** One major version. */
export const EngineInstallation = Type.Object({
  version: Name,
  /** What the order of text depends on, such as `glibc 2.36, ICU 72, x64`. */
  collation: Collation,
  /** Whether it has all of `BUNDLED_EXTENSIONS`, which `extensions` then omits. */
  hasBundled: Type.Boolean(),
  /** The extensions' versions by name. */
  extensions: Type.Record(Type.String(), Name, { maxProperties: OTHER_EXTENSIONS_MAX }),
});
export type EngineInstallation = Readonly<Static<typeof EngineInstallation>>;

/** By engine. */
export const EngineInstallations = Type.Record(
  Type.String(),
  Type.Array(EngineInstallation, { maxItems: INSTALLATIONS_MAX }),
  { maxProperties: 8 },
);
export type EngineInstallations = Readonly<Record<string, readonly EngineInstallation[]>>;

/** The extensions that come with PostgreSQL 15 to 18. Agents of all versions must agree on this list. */
const BUNDLED_EXTENSIONS: ReadonlySet<string> = new Set(
  `amcheck autoinc bloom btree_gin btree_gist citext cube dblink dict_int dict_xsyn earthdistance file_fdw
  fuzzystrmatch hstore insert_username intagg intarray isn lo ltree moddatetime pageinspect pg_buffercache
  pg_freespacemap pg_prewarm pg_stat_statements pg_surgery pg_trgm pg_visibility pg_walinspect pgcrypto pgrowlocks
  pgstattuple plpgsql postgres_fdw refint seg sslinfo tablefunc tcn tsm_system_rows tsm_system_time unaccent uuid-ossp
  xml2`.split(/\s+/),
);

/** The ends of the names of Debian's packages, where they differ from the extension's name. */
const PACKAGES: readonly (readonly [RegExp, string])[] = [
  [/^vector$/, "pgvector"],
  [/^postgis/, "postgis-3"],
  [/^pg_cron$/, "cron"],
];

/** Shortens the list of an installation's extensions, which every host gossips. */
export function reportedExtensions(
  versions: ReadonlyMap<string, string>,
): Pick<EngineInstallation, "hasBundled" | "extensions"> {
  const hasBundled = [...BUNDLED_EXTENSIONS].every((name) => versions.has(name));
  const others = [...versions].filter(([name]) => !hasBundled || !BUNDLED_EXTENSIONS.has(name));
  return { hasBundled, extensions: Object.fromEntries(others.slice(0, OTHER_EXTENSIONS_MAX)) };
}

/** Returns an extension's version, an empty string if it follows from the major version, or null if it is missing. */
export function extensionVersionIn(
  { hasBundled, extensions }: EngineInstallation,
  name: string,
): string | null {
  const listed = Object.hasOwn(extensions, name) ? (extensions[name] ?? null) : null;
  if (!BUNDLED_EXTENSIONS.has(name)) return listed;
  return hasBundled || listed !== null ? "" : null;
}

export function majorOfInstallation({ version }: Pick<EngineInstallation, "version">): number {
  return Number.parseInt(version, 10);
}

/** Names what to install for an extension, to follow the word "install". */
export function packageOfExtension(name: string, major: number): string {
  const known = PACKAGES.find(([pattern]) => pattern.test(name))?.[1];
  return known === undefined ? `its package for PostgreSQL ${major}` : `postgresql-${major}-${known}`;
}
