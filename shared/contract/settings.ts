import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { SettingValue } from "#shared/model/settings.ts";

const Name = Type.String({ minLength: 1, maxLength: 253 });
const Revision = Type.Integer({ minimum: 0 });
const Scope = Type.String({ description: "`cluster`, `group NAME` or `host NAME`." });
const names = (description: string) => Type.Array(Type.String(), { description });
const SkipUnreachable = Type.Optional(
  Type.Boolean({ description: "Commit the change even if some hosts cannot be reached to validate it." }),
);

export const StoredSettings = Type.Object({
  revision: Revision,
  settings: Type.Array(Type.Object({ scope: Scope, key: Type.String(), value: SettingValue })),
});
export type StoredSettings = Static<typeof StoredSettings>;

export const SettingsChange = Type.Object(
  {
    settings: Type.Record(Type.String(), Type.Unknown(), {
      minProperties: 1,
      maxProperties: 256,
      description: "Values by setting name, such as `log.level`. Null unsets a setting.",
    }),
    group: Type.Optional(Name),
    host: Type.Optional(Name),
    skip_unreachable: SkipUnreachable,
  },
  { additionalProperties: false },
);

export const SettingsRollback = Type.Object(
  { revision: Revision, skip_unreachable: SkipUnreachable },
  { additionalProperties: false },
);

export const HostSettings = Type.Object({
  settings: Type.Array(
    Type.Object({
      key: Type.String(),
      description: Type.Optional(Type.String()),
      value: Nullable(SettingValue),
      origin: Type.String({
        description: "`default`, `cluster`, `group`, `host`, `file`, `environment` or `flag`.",
      }),
      host_only: Type.Boolean({ description: "Whether the setting cannot be stored in the registry." }),
      needs_restart: Type.Boolean({ description: "Whether the agent still runs with an earlier value." }),
    }),
  ),
  problems: names("Why the host does not apply some of its settings."),
});
export type HostSettings = Static<typeof HostSettings>;

export const HostSettingsList = Type.Object({
  hosts: Type.Array(Type.Object({ host: Type.String(), ...HostSettings.properties })),
  unreachable: names("The hosts that did not respond."),
});
export type HostSettingsList = Static<typeof HostSettingsList>;

/** The outcome of a change. `hosts` shows the changed settings on each host in the scope. */
export const SettingsOutcome = Type.Object({
  revision: Revision,
  changed: Type.Integer({
    description: "How many stored values changed. If none did, the revision is not new.",
  }),
  ...HostSettingsList.properties,
});
export type SettingsOutcome = Static<typeof SettingsOutcome>;

export const SettingsHistory = Type.Object({
  revisions: Type.Array(
    Type.Object({
      revision: Revision,
      at_ms: Type.Integer(),
      by: Type.String(),
      changes: Type.Array(
        Type.Object({
          scope: Scope,
          key: Type.String(),
          from: Nullable(SettingValue),
          to: Nullable(SettingValue),
        }),
      ),
    }),
  ),
});
export type SettingsHistory = Static<typeof SettingsHistory>;

export const RollingRestart = Type.Object(
  {
    hosts: Type.Optional(
      Type.Array(Name, { minItems: 1, maxItems: 1024, description: "Default: all hosts that are up." }),
    ),
  },
  { additionalProperties: false },
);
