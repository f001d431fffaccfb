import { Type, type Static } from "typebox";

import { INSTANCE_KINDS, InstanceKind } from "./instance-reports.ts";
import { StoredBackup } from "./stored-backups.ts";

/** Hours between an instance's scheduled backups. */
export const BackupInterval = Type.Integer({ minimum: 0, maximum: 8760 });
export const DAILY_H = 24;
export const BACKUP_PAUSE_S_DEFAULT = 30;

/** Returns why an instance can have no backups, or null if it can. */
export function whyNoBackups(instance: {
  readonly kind: InstanceKind;
  readonly disks: readonly unknown[];
}): string | null {
  if (instance.kind === "fake") return "a simulated instance stores nothing";
  if (instance.disks.length > 0) return null;
  return INSTANCE_KINDS[instance.kind].isVm ? "the VM has no disks" : "it has no disks or volumes";
}

/**
 * The instance's state when its disks were captured. `frozen`: its file systems were flushed and frozen. `running`: the
 * disks are as after a power cut. `stopped`: it was not running.
 */
export const GuestState = Type.Enum(["frozen", "running", "stopped"]);
export type GuestState = Static<typeof GuestState>;

/**
 * Manifest of a backup of an instance's disks, stored next to its files. One that a job requested is called a snapshot, and
 * does not expire.
 */
export const InstanceBackup = Type.Object({
  ...StoredBackup.properties,
  /** The instance's UUID, and its name at the time of the backup. */
  instance: Type.String({ maxLength: 128 }),
  name: Type.String({ maxLength: 253 }),
  /** The ID of the scaling group of a program or container, and of a VM at its final backup. */
  group: Type.Optional(Type.String({ maxLength: 128 })),
  /** Absent for a VM. */
  kind: Type.Optional(InstanceKind),
  /** Set for the backup of a named volume. `instance` and `name` are then the volume's, and it has one disk and no spec. */
  isVolume: Type.Optional(Type.Literal(true)),
  guest: GuestState,
  /** The size of each disk in MiB. */
  disks: Type.Array(Type.Integer({ minimum: 0 }), { maxItems: 64 }),
  /** The instance as a manifest describes it, without the fields that may be secret. */
  spec: Type.Record(Type.String(), Type.Unknown()),
});
export type InstanceBackup = Readonly<Static<typeof InstanceBackup>>;
