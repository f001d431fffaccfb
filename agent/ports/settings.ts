import type { HostSettings } from "#shared/contract/settings.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { AssignedSettings, SettingsReport, SettingValue } from "#shared/model/settings.ts";

/** The settings of all hosts. Calls to a host reject if it does not respond. */
export interface ClusterSettings {
  /** Converts a user's input for the registry. Throws `bad_request` if no host could accept it. */
  parse(name: string, value: unknown): { readonly key: string; readonly value: SettingValue | null };
  /** Returns why a host could not apply the settings `keys` if it were assigned `proposed`. */
  validate(host: MemberId, proposed: AssignedSettings, keys: readonly string[]): Promise<readonly string[]>;
  /** Returns a host's settings, once they reflect the registry up to `index`. */
  describe(host: MemberId, index: number): Promise<HostSettings>;
}

export interface LocalSettingsReport {
  readonly report: SettingsReport;
  onChange(listener: () => void): Disposable;
}
