import { parseMemorySize } from "./memory-size.ts";

/** Muster's own settings of a PostgreSQL database. They are stored among its engine options. */
export const POSTGRES_OPTIONS = {
  memory: "muster.memory",
  disk: "muster.disk",
  /** Names, separated by commas. */
  extensions: "muster.extensions",
  /** The major version of the data. */
  version: "muster.version",
  /** The order of text, if it was chosen or imported. See `Locale`. */
  locale: "muster.locale",
  /** The collation that the indexes were built with. See `EngineInstallation`. */
  collation: "muster.collation",
} as const;

export const POSTGRES_MEMORY_BYTES = 512 * 2 ** 20;
export const POSTGRES_DISK_BYTES = 2 * 2 ** 30;

interface PostgresOptions {
  readonly memoryBytes: number;
  readonly diskBytes: number;
  readonly extensions: readonly string[];
  /** Null: the host's default. */
  readonly major: number | null;
  /** Null: the default. */
  readonly locale: string | null;
}

export function postgresOptionsOf(cfg: Readonly<Record<string, unknown>>): PostgresOptions {
  const { memory, disk, extensions, version, locale } = POSTGRES_OPTIONS;
  const names = cfg[extensions];
  return {
    memoryBytes: parseMemorySize(cfg[memory]) ?? POSTGRES_MEMORY_BYTES,
    diskBytes: parseMemorySize(cfg[disk]) ?? POSTGRES_DISK_BYTES,
    extensions: typeof names === "string" ? names.split(",").filter((name) => name !== "") : [],
    major: Number(cfg[version]) || null,
    locale: typeof cfg[locale] === "string" ? cfg[locale] : null,
  };
}
