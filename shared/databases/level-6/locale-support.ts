import { AppError } from "#shared/errors/app-error.ts";
import type { StorageFields } from "#shared/model/storage-fields.ts";
import { SUPPORTED_LEVEL, versionOfLevel } from "#shared/registry/rules-level.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type State = Pick<Readonly<RegistryState>, "level">;

/** An agent of 0.6.0 would refuse to configure a replica that has the option. */
export function canStoreLocale({ level }: State): boolean {
  return level >= SUPPORTED_LEVEL;
}

/** Throws `bad_request` for a locale that the cluster cannot store yet. */
export function requireLevelForLocale(state: State, { locale }: StorageFields): void {
  if (locale !== undefined && !canStoreLocale(state))
    throw new AppError("bad_request", {
      field: "locale",
      rule: `needs muster ${versionOfLevel(SUPPORTED_LEVEL)} on all hosts; finish the upgrade first`,
    });
}
