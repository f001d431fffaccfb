import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { sideEffectLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import { BACKUP_KEEP_DAYS_DEFAULT } from "#shared/model/settings.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { assignedSettings, type SettingChange } from "#shared/registry/queries/settings.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const KEY = "database.backup_keep_days";

/** Warns of a shorter backup retention, which unsetting or rolling back a setting can cause too. */
export function retentionLosses(state: Readonly<RegistryState>, changes: readonly SettingChange[]): Loss[] {
  if (!changes.some(({ key }) => key === KEY)) return [];
  if (state.replicaSets.size === 0 && !state.instances.values().some((one) => one.backupIntervalH)) return [];
  const daysOf = (member: Member, applied: readonly SettingChange[]): number =>
    Number(assignedSettings(state, member, applied)[KEY]?.value ?? BACKUP_KEEP_DAYS_DEFAULT);
  const shortened = membersByUid(state).filter((member) => daysOf(member, changes) < daysOf(member, []));
  return [...Map.groupBy(shortened, (member) => daysOf(member, changes))].map(([days, members]) =>
    sideEffectLoss(
      `The next backup on ${formatNameList(members.map(({ name }) => name))} deletes the backups that are older than ${days === 1 ? "a day" : `${days} days`}.`,
    ),
  );
}
