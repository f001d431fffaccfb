import { parseMemorySize } from "#shared/model/memory-size.ts";
import { DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";

/** Options that applications depend on and that a new database takes from its source, with Redis's defaults. */
const CARRIED: Readonly<Record<string, string>> = {
  "maxmemory-policy": "noeviction",
  "maxmemory-samples": "5",
  "lfu-log-factor": "10",
  "lfu-decay-time": "1",
  "notify-keyspace-events": "",
  "proto-max-bulk-len": "536870912",
};
/** The others are only reported, because they also affect muster's own connections or need a restart. */
const COMPARED: typeof CARRIED = { ...CARRIED, databases: "16", timeout: "0", maxclients: "10000" };

export const SOURCE_OPTIONS = Object.keys(COMPARED);
const NAMES_MAX = 30;

/** What replication does not copy from a source. */
export interface SourceSettings {
  /** Those of `SOURCE_OPTIONS` that the login may read. */
  readonly options: Readonly<Record<string, string>>;
  /** 0 if there is none. It is never carried over, because only a planned change reserves memory on the hosts. */
  readonly memoryLimitBytes: number;
  /** Null if the login may not list them. */
  readonly users: readonly string[] | null;
  readonly modules: readonly string[];
}

export function carriedOptions({ options }: SourceSettings): Record<string, string> {
  return Object.fromEntries(
    Object.entries(options).filter(([name, value]) => (CARRIED[name] ?? value) !== value),
  );
}

/** Returns lines for the job log on what a database has taken from its source, and what it lacks. */
export function sourceSettingNotes(
  { options, memoryLimitBytes, users, modules }: SourceSettings,
  database: {
    readonly name: string;
    readonly cfg: Readonly<Record<string, unknown>>;
    readonly logins: readonly string[];
  },
): readonly string[] {
  const own = new Map(
    Object.entries(database.cfg).map(([name, value]) => [name.toLowerCase(), String(value)]),
  );
  const customized = (isSame: boolean): string[] =>
    Object.entries(options)
      .filter(([name, value]) => value !== COMPARED[name] && (own.get(name) === value) === isSame)
      .map(([name, value]) => `${name}=${value}`);
  const change = `muster databases change ${database.name}`;
  const limit = `${Math.ceil(memoryLimitBytes / 2 ** 20)}M`;
  const lacksLimit = memoryLimitBytes > 0 && !parseMemorySize(own.get("maxmemory"));
  return [
    ...note("Options as at the source", customized(true)),
    ...note("Options of the source that differ here", customized(false), `${change} --option`),
    ...note(
      "The source's memory limit is not set here",
      lacksLimit ? [limit] : [],
      `${change} --memory ${limit}`,
    ),
    ...note(
      "Users of the source that have no login here",
      (users ?? []).filter((user) => user !== DEFAULT_USER && !database.logins.includes(user)),
      `muster databases logins add ${database.name}`,
    ),
    ...note("Modules of the source, which muster does not load", modules),
    ...note("The source does not reveal these settings, so compare them yourself", [
      ...SOURCE_OPTIONS.filter((name) => options[name] === undefined),
      ...(users === null ? ["users"] : []),
    ]),
  ];
}

function note(title: string, names: readonly string[], remedy?: string): string[] {
  if (names.length === 0) return [];
  const more = names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : "";
  const advice = remedy === undefined ? "" : ` Use \`${remedy}\`.`;
  return [`${title}: ${names.slice(0, NAMES_MAX).join(", ")}${more}.${advice}`];
}
