import { Type, type Static } from "typebox";

export const SettingName = Type.String({ maxLength: 64, pattern: "^[a-z][a-z0-9_.]*$" });

const Text = Type.String({ maxLength: 4096 });
export const SettingValue = Type.Union([Text, Type.Integer(), Type.Array(Text, { maxItems: 32 })]);
export type SettingValue = Static<typeof SettingValue>;

/** The registry's settings that apply to one host, by name. `level` is where each was set. */
export const AssignedSettings = Type.Record(
  Type.String(),
  Type.Object({ value: SettingValue, level: Type.Enum(["cluster", "group", "host"]) }),
);
export type AssignedSettings = Static<typeof AssignedSettings>;

/** Settings that only a new agent process applies. `muster restart` keeps the process and its API sockets. */
export const PROCESS_SETTINGS: readonly string[] = ["name", "data_dir", "api_listen"];

export const BACKUP_KEEP_DAYS_DEFAULT = 7;

/** How `SettingsReport.disabled` names backups. Agents of other versions compare this text. */
export const BACKUPS_FEATURE = "backups of databases and VMs";

export const SETTINGS_REPORT_CHARS_MAX = 1024;
const Line = Type.String({ maxLength: SETTINGS_REPORT_CHARS_MAX });

/** What a host gossips about its settings. */
export const SettingsReport = Type.Object({
  /** The settings whose new values wait for a restart. */
  pending: Type.Array(Line, { maxItems: 256 }),
  /** Why the host does not apply some of its settings. */
  problem: Type.Optional(Line),
  /** The features that are off because of that problem. */
  disabled: Type.Optional(Type.Array(Line, { maxItems: 256 })),
  /** The settings on which hosts should agree, except defaults. Null if rejected, or set for this host or its group. */
  uniform: Type.Record(Type.String(), Type.Union([Line, Type.Null()]), { maxProperties: 256 }),
  /** A digest of each image's definition, by name. */
  images: Type.Record(Type.String(), Line, { maxProperties: 256 }),
});
export type SettingsReport = Static<typeof SettingsReport>;
