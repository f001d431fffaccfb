import { DAILY_H } from "#shared/model/instance-backups.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Volume } from "#shared/registry/records/volume.ts";

/**
 * Returns the hours between an instance's scheduled backups: 0 if its data is declared to need none, and undefined if it
 * has none only because no interval is set. The disks of a program or container are backed up daily by default.
 */
export function backupIntervalOf(instance: Instance): number | undefined {
  const { backupIntervalH, kind, disks } = instance;
  if (disks.length === 0) return undefined;
  if (backupIntervalH !== undefined) return backupIntervalH;
  return INSTANCE_KINDS[kind].isVm || kind === "fake" ? undefined : DAILY_H;
}

/** Returns the hours between a named volume's scheduled backups, or 0. An own volume is backed up with its instance. */
export function backupIntervalOfVolume({ name, backupIntervalH = DAILY_H }: Volume): number {
  return name === undefined ? 0 : backupIntervalH;
}

/** Returns what a record or a profile stores for a spec's `backup_interval_h`. */
export function storedBackupInterval(
  hours: number | null | undefined,
  hasDisks: boolean,
): number | undefined {
  return hours === 0 && !hasDisks ? undefined : (hours ?? undefined);
}
