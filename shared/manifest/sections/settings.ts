import type { DocumentPath } from "#shared/contract/check-document.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { isRecord } from "#shared/lib/json.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import { isSame, sortedMap, stepsOf, type Values } from "#shared/manifest/section.ts";
import {
  CLUSTER_SCOPE,
  describeScope,
  settingId,
  type SettingChange,
} from "#shared/registry/queries/settings.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export interface ScopedSettings {
  readonly scope: string;
  /** The object that has these `settings`. */
  readonly path: DocumentPath;
  readonly values: Values;
}

export function exportSettings({ settings }: Readonly<RegistryState>, scope: string): Values {
  return sortedMap(
    settings.values().flatMap((one) => (one.scope === scope ? [[one.key, one.value] as const] : [])),
  );
}

export function planSettings(draft: Draft, all: readonly ScopedSettings[]): void {
  const { state, options } = draft;
  const valueOf = (change: SettingChange) => state.settings.get(settingId(change))?.value ?? null;
  const changes = all
    .flatMap(({ scope, path, values }) => {
      const given = parse(draft, [...path, "settings"], values, "").map((one) => ({ ...one, scope }));
      const stored = options.prunes ? Object.keys(exportSettings(state, scope)) : [];
      const unlisted = stored.filter((key) => !given.some((one) => one.key === key));
      return [...given, ...unlisted.map((key) => ({ scope, key, value: null }))];
    })
    .filter((change) => !isSame(valueOf(change), change.value));
  if (changes.length === 0) return;
  const fields = changes.map((change) => ({
    field:
      change.scope === CLUSTER_SCOPE ? change.key : `${change.key} of ${describeScope(state, change.scope)}`,
    from: valueOf(change),
    to: change.value,
  }));
  const steps = stepsOf([{ type: "settings.change", changes }]);
  draft.add({ action: "change", kind: "settings", name: "", fields, path: ["settings"], steps });
}

/** Accepts dotted names and nested maps. An empty value counts as omitted. */
function parse(
  draft: Draft,
  path: DocumentPath,
  values: Values,
  prefix: string,
): Omit<SettingChange, "scope">[] {
  const parsed = Object.entries(values).flatMap(([key, value]) => {
    if (value === null) return [];
    if (isRecord(value)) return parse(draft, [...path, key], value, `${prefix}${key}.`);
    try {
      return [draft.options.parseSetting(`${prefix}${key}`, value)];
    } catch (error) {
      throw isKind(error, "bad_request") ? invalid([...path, key], error.facts.rule) : error;
    }
  });
  const repeated = parsed.find(({ key }, index) => parsed.findIndex((one) => one.key === key) < index);
  if (repeated !== undefined) throw invalid(path, `sets ${repeated.key} twice`);
  return parsed;
}
