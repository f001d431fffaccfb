import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { SettingValue } from "#shared/model/settings.ts";
import { Count, Id, Timestamp } from "./shared-field-schemas.ts";

/** An agent setting for the hosts in a scope. The registry does not interpret it: each host validates its own. */
export const Setting = Type.Object({
  /** `SCOPE/KEY`. */
  id: Id,
  /** `cluster`, `group:UUID` or `host:UID`. A replacement host inherits the uid, and with it the settings. */
  scope: Id,
  key: Id,
  value: SettingValue,
});
export type Setting = Readonly<Static<typeof Setting>>;

/** One committed change of settings. A null value means unset. */
export const SettingsRevision = Type.Object({
  revision: Count,
  at: Timestamp,
  by: Id,
  changes: Type.Array(
    Type.Object({ scope: Id, key: Id, from: Nullable(SettingValue), to: Nullable(SettingValue) }),
  ),
});
export type SettingsRevision = Readonly<Static<typeof SettingsRevision>>;
