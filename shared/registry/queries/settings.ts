import type { AssignedSettings, SettingValue } from "#shared/model/settings.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { SettingsRevision } from "#shared/registry/records/setting.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { groupByUuid, groupOf } from "./host-groups.ts";

type State = Readonly<RegistryState>;

export interface SettingChange {
  readonly scope: string;
  readonly key: string;
  /** Null unsets the setting. */
  readonly value: SettingValue | null;
}

export const CLUSTER_SCOPE = "cluster";
export const groupScope = (uuid: string): string => `group:${uuid}`;
export const hostScope = (uid: number): string => `host:${uid}`;
export const settingId = ({ scope, key }: Pick<SettingChange, "scope" | "key">): string => `${scope}/${key}`;

/** Returns `cluster`, `group NAME` or `host NAME`; null if the group or host no longer exists. */
export function describeScope(state: State, scope: string): string | null {
  if (scope === CLUSTER_SCOPE) return scope;
  const [level = ""] = scope.split(":", 1);
  const subject =
    level === "group"
      ? groupByUuid(state, scope.slice(level.length + 1))
      : state.members.values().find(({ uid }) => hostScope(uid) === scope);
  return subject === undefined ? null : `${level} ${subject.name}`;
}

/** The scopes that include a member, in rising precedence. */
export function scopesOf(state: State, member: Member) {
  return [
    { level: "cluster", scope: CLUSTER_SCOPE },
    { level: "group", scope: groupScope(groupOf(state, member)?.uuid ?? "") },
    { level: "host", scope: hostScope(member.uid) },
  ] as const;
}

/** Returns a member's settings as they would be after `changes`. */
export function assignedSettings(
  state: State,
  member: Member,
  changes: readonly SettingChange[] = [],
): AssignedSettings {
  const all = [...state.settings.values(), ...changes];
  const entries = scopesOf(state, member).flatMap(({ level, scope }) => {
    const values = new Map(all.filter((one) => one.scope === scope).map(({ key, value }) => [key, value]));
    return [...values].flatMap(([key, value]) => (value === null ? [] : [[key, { value, level }] as const]));
  });
  return Object.fromEntries(entries);
}

/** The retained revisions, newest first. */
export function settingsHistory(state: State): readonly SettingsRevision[] {
  return [...state.settingsRevisions.values()].toSorted((a, b) => b.revision - a.revision);
}

/** Returns the changes that restore a revision, or null if it is not retained. Revision 0 has no settings. */
export function rollbackChanges(state: State, revision: number): readonly SettingChange[] | null {
  if (revision !== 0 && !state.settingsRevisions.has(revision)) return null;
  const undone =
    revision === 0
      ? [...state.settings.values()].map(({ scope, key }) => ({ scope, key, from: null }))
      : settingsHistory(state).flatMap((one) => (one.revision > revision ? one.changes : []));
  const oldest = new Map(undone.map((change) => [settingId(change), change]));
  return [...oldest.values()]
    .filter(({ scope }) => describeScope(state, scope) !== null)
    .map(({ scope, key, from }) => ({ scope, key, value: from }));
}
