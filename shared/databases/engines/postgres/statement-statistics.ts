import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import { checkOptions, type Settings } from "./options.ts";

// Every server loads pg_stat_statements if its host has it, so that the slowest queries are known when someone asks.

export const STATISTICS = "pg_stat_statements";
export const LIBRARIES = "shared_preload_libraries";

/** Returns the operator's parameters with the library. */
export function withStatistics(options: Settings): Settings {
  const libraries = options[LIBRARIES]?.trim() ?? "";
  if (libraries.includes(STATISTICS)) return options;
  return {
    // The text of a utility statement keeps its constants, such as a password.
    [`${STATISTICS}.track_utility`]: "off",
    ...options,
    [LIBRARIES]: libraries === "" ? STATISTICS : `${libraries},${STATISTICS}`,
  };
}

/** Whether a server runs all the libraries that the operator has asked for, so that no restart is due for them. */
export function hasRequestedLibraries(
  cfg: Readonly<Record<string, unknown>>,
  running: string | undefined,
): boolean {
  const checked = checkOptions(cfg);
  const requested = "settings" in checked ? (checked.settings[LIBRARIES] ?? "") : null;
  return running === requested && !postgresOptionsOf(cfg).extensions.includes(STATISTICS);
}
