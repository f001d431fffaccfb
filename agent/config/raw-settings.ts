import type { Config, EffectiveSettings } from "./config.ts";
import type { SettingKey } from "./schema.ts";

/** An unvalidated setting, with a label of its source for error messages, such as `--name`. */
export interface RawSetting {
  readonly value: unknown;
  readonly origin: string;
  readonly source: "cluster" | "group" | "host" | "file" | "environment" | "flag";
}

/** Settings merged from all sources; later sources win. Unset keys are absent. */
export type RawSettings = ReadonlyMap<SettingKey, RawSetting>;

/** Validated settings. */
export interface Resolved {
  readonly raw: RawSettings;
  readonly effective: EffectiveSettings;
  readonly config: Config;
}

/** The settings from this host's file, environment and flags, which are valid by themselves. */
export interface LocalSettings {
  readonly resolved: Resolved;
  readonly hostname: string;
  /** The directories through which root hands files to the agent. */
  readonly fileDirectories: readonly string[];
  reread(): LocalSettings | { readonly problems: readonly string[] };
}
