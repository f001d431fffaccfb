import type { Options } from "#agent/databases/engines/redis/options.ts";

/** Redis file path options that older agents let the operator set. */
const LEGACY_PATH_OPTIONS: readonly string[] = ["dir", "dbfilename"];

/** Returns the `cfg` options that an older agent accepted and that are now ignored instead of rejected. */
export function ignoredLegacyOptions(desired: Options, former: Options): readonly string[] {
  return LEGACY_PATH_OPTIONS.filter((name) => Object.hasOwn(desired, name) && Object.hasOwn(former, name));
}
