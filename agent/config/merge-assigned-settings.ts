import { isDeepStrictEqual } from "node:util";

import type { AssignedSettings } from "#shared/model/settings.ts";
import type { LocalSettings, RawSetting, Resolved } from "./raw-settings.ts";
import { resolveConfig } from "./resolve-config.ts";
import type { SettingKey } from "./schema.ts";
import { isSettingKey, TRAITS, unitOf } from "./setting-traits.ts";

export interface Merged extends Resolved {
  /** The registry's settings that are in effect. Those that the host's own settings override are not. */
  readonly accepted: AssignedSettings;
  /** Why units of settings were rejected. See `unitOf`. */
  readonly rejected: ReadonlyMap<string, readonly string[]>;
}

/** Returns why the host cannot switch a setting to its value in `next`, or null. */
export type CheckChange = (key: SettingKey, next: Resolved) => Promise<string | null>;

/**
 * Puts the registry's settings under the host's own. A unit that is invalid on this host keeps its `previous` values,
 * or else its defaults, so the result is always a valid configuration. disabled-features.ts keeps those values from use.
 */
export async function mergeAssigned(
  local: LocalSettings,
  { assigned, previous }: { readonly assigned: AssignedSettings; readonly previous: AssignedSettings },
  check: CheckChange,
): Promise<Merged> {
  const rejected = new Map<string, readonly string[]>();
  let merged: Merged = { ...local.resolved, accepted: {}, rejected };
  const keys = Object.keys({ ...previous, ...assigned }).filter(
    (key) => !(isSettingKey(key) && local.resolved.raw.has(key)),
  );

  const tryUnit = async (unit: readonly string[], source: AssignedSettings): Promise<readonly string[]> => {
    const added = Object.entries(source).filter(([key]) => unit.includes(key));
    const raw = new Map<SettingKey, RawSetting>(merged.raw);
    for (const [key, { value, level }] of added) {
      if (!isSettingKey(key) || TRAITS[key].hostOnly !== undefined)
        return [`${key}: this agent does not accept the setting from the registry`];
      raw.set(key, { value, origin: key, source: level });
    }
    const next = resolveConfig(raw, local.hostname);
    if ("problems" in next) return next.problems;
    for (const key of unit.filter(isSettingKey)) {
      const problem = isDeepStrictEqual(source[key]?.value, previous[key]?.value)
        ? null
        : await check(key, next);
      if (problem !== null) return [`${key}: ${problem}`];
    }
    merged = { ...next, accepted: { ...merged.accepted, ...Object.fromEntries(added) }, rejected };
    return [];
  };

  // Unchanged units go first, so that a conflict is blamed on the change.
  const isChanged = (unit: readonly string[]) =>
    unit.some((key) => !isDeepStrictEqual(assigned[key], previous[key]));
  const units = [...Map.groupBy(keys, unitOf)].toSorted(
    ([, a], [, b]) => Number(isChanged(a)) - Number(isChanged(b)),
  );
  for (const [name, unit] of units) {
    const problems = await tryUnit(unit, assigned);
    if (problems.length === 0) continue;
    rejected.set(name, problems);
    await tryUnit(unit, previous);
  }
  return merged;
}
