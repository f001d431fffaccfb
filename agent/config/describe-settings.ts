import { hash } from "node:crypto";

import type { HostSettings } from "#shared/contract/settings.ts";
import { SETTINGS_REPORT_CHARS_MAX, type SettingsReport, type SettingValue } from "#shared/model/settings.ts";
import type { Merged } from "./merge-assigned-settings.ts";
import type { Resolved } from "./raw-settings.ts";
import { SETTING_KEYS, SETTINGS, type SettingKey } from "./schema.ts";
import { TRAITS, unitOf } from "./setting-traits.ts";

export interface SettingsStatus {
  readonly desired: Merged;
  readonly running: Resolved;
  /** The settings in which the two differ. */
  readonly pending: readonly SettingKey[];
  readonly problems: readonly string[];
  /** The features that are off because their settings were rejected. */
  readonly disabled: readonly string[];
}

export function describeSettings({ desired, pending, problems }: SettingsStatus): HostSettings {
  const { config, effective, raw } = desired;
  // Only the names of these entries are shown, because their commands and URLs may contain secrets.
  const entries: Partial<Record<SettingKey, readonly { readonly name: string }[]>> = {
    engines: config.engines,
    services: config.services,
    images: config.instances.imageSettings,
  };
  const settings = SETTING_KEYS.map((key) => ({
    key,
    description: SETTINGS[key].description,
    value:
      entries[key]?.map(({ name }) => name).join(",") ?? (effective[key] as SettingValue | undefined) ?? null,
    origin: raw.get(key)?.source ?? "default",
    host_only: TRAITS[key].hostOnly !== undefined,
    needs_restart: pending.includes(key),
  }));
  return { settings, problems: [...problems] };
}

export function settingsReport({
  desired,
  running,
  pending,
  problems,
  disabled,
}: SettingsStatus): SettingsReport {
  const uniform: SettingsReport["uniform"] = {};
  for (const [key, { value, source }] of desired.raw) {
    if (TRAITS[key].isUniform !== true) continue;
    if (source === "group" || source === "host") uniform[key] = null;
    // Hosts may keep the same file in different places.
    else if (value !== SETTINGS[key].fallback) uniform[key] = TRAITS[key].path ? "set" : String(value);
  }
  // A rejection is an issue of its own, with another remedy than a difference.
  for (const key of SETTING_KEYS)
    if (TRAITS[key].isUniform === true && desired.rejected.has(unitOf(key))) uniform[key] = null;
  const images = running.config.instances.imageSettings.map(
    ({ name, kind, command, boot }) =>
      [name, hash("sha256", JSON.stringify([kind, command, boot?.image?.checksum])).slice(0, 8)] as const,
  );
  const problem = problems.join("; ").slice(0, SETTINGS_REPORT_CHARS_MAX).toWellFormed();
  return {
    pending: [...pending],
    ...(problem !== "" && { problem }),
    ...(disabled.length > 0 && { disabled: [...disabled] }),
    uniform,
    images: Object.fromEntries(images),
  };
}
