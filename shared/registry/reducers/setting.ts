import { Type } from "typebox";

import { byText, canonicalJson } from "#shared/lib/canonical-json.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { SettingName, SettingValue } from "#shared/model/settings.ts";
import { SETTINGS_MAX, SETTINGS_REVISIONS_MAX } from "#shared/registry/limits.ts";
import { describeScope, settingId, settingsHistory } from "#shared/registry/queries/settings.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { rule } from "./define-command.ts";
import { done, recordDeleted, recordSet, refuse } from "./result-types.ts";

const Change = Type.Object({
  scope: Type.String({ minLength: 1, maxLength: 256 }),
  key: SettingName,
  value: Nullable(SettingValue),
});

/** Sets and unsets settings as one revision. Values that are already in place create none. */
const changeSettings = rule(
  { changes: Type.Array(Change, { maxItems: SETTINGS_MAX }) },
  (state, command, { at, by }) => {
    const unknown = command.changes.find(({ scope }) => describeScope(state, scope) === null);
    if (unknown !== undefined) return refuse("not_found", { what: unknown.scope });
    const changes = [...new Map(command.changes.map((one) => [settingId(one), one]))]
      .map(([id, { scope, key, value }]) => ({
        scope,
        key,
        from: state.settings.get(id)?.value ?? null,
        to: value,
      }))
      .filter(({ from, to }) => canonicalJson(from) !== canonicalJson(to));
    if (changes.length === 0)
      return done([], { revision: settingsHistory(state)[0]?.revision ?? 0, changed: 0 });
    const orphans = orphanedSettings(state);
    const added = changes.reduce((sum, { from, to }) => sum + Number(from === null) - Number(to === null), 0);
    if (state.settings.size + added - orphans.length > SETTINGS_MAX)
      return refuse("limit_reached", { what: "settings", limit: SETTINGS_MAX });

    const touched = [...orphans, ...changes].map(({ scope, key, to: value }) => {
      const id = settingId({ scope, key });
      if (value === null) state.settings.delete(id);
      else state.settings.set(id, { id, scope, key, value });
      return (value === null ? recordDeleted : recordSet)("settings", id);
    });
    const revision = state.nextSettingsRevision;
    state.nextSettingsRevision += 1;
    state.settingsRevisions.set(revision, { revision, at, by, changes });
    touched.push(recordSet("settingsRevisions", String(revision)));
    for (const old of settingsHistory(state).slice(SETTINGS_REVISIONS_MAX)) {
      state.settingsRevisions.delete(old.revision);
      touched.push(recordDeleted("settingsRevisions", String(old.revision)));
    }
    return done(touched, { revision, changed: changes.length });
  },
);

/** The settings of deleted groups and hosts. Their ids are never reused, so they can wait for the next change. */
function orphanedSettings(state: RegistryState) {
  return [...Map.groupBy(state.settings.values(), ({ scope }) => scope)]
    .flatMap(([scope, settings]) => (describeScope(state, scope) === null ? settings : []))
    .toSorted((a, b) => byText(a.id, b.id))
    .map(({ scope, key }) => ({ scope, key, to: null }));
}

export const settingRules = { "settings.change": changeSettings };
