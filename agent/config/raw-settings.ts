import type { SettingKey } from "./schema.ts";

/** An unvalidated setting, with a label of its source for error messages, such as `--name`. */
export interface RawSetting {
  readonly value: unknown;
  readonly origin: string;
}

/** Settings merged from all sources; later sources win. Unset keys are absent. */
export type RawSettings = ReadonlyMap<SettingKey, RawSetting>;
