import { Type, type Static } from "typebox";

import { INSTANCE_KINDS, type InstanceKind } from "./instance-reports.ts";
import { StoredBackup } from "./stored-backups.ts";

/** The first rules level with backups of VMs. */
export const INSTANCE_BACKUPS_SINCE = 4;

/** Hours between a VM's scheduled backups. */
export const BackupInterval = Type.Integer({ minimum: 0, maximum: 8760 });

/** Returns why an instance can have no backups, or null if it can. */
export function whyNoBackups(instance: {
  readonly kind: InstanceKind;
  readonly disks: readonly unknown[];
}): string | null {
  if (!INSTANCE_KINDS[instance.kind].isVm) return "only VMs have backups; use `muster instances export`";
  return instance.disks.length === 0 ? "the VM has no disks" : null;
}

/**
 * The guest's state when its disks were captured. `frozen`: its guest agent had flushed and frozen the file systems.
 * `running`: the disks are as after a power cut. `stopped`: it was not running.
 */
export const GuestState = Type.Enum(["frozen", "running", "stopped"]);
export type GuestState = Static<typeof GuestState>;

/**
 * Manifest of a backup of a VM's disks, stored next to its files. One that a job requested is called a snapshot, and
 * does not expire.
 */
export const InstanceBackup = Type.Object({
  ...StoredBackup.properties,
  /** The VM's UUID, and its name at the time of the backup. */
  instance: Type.String({ maxLength: 128 }),
  name: Type.String({ maxLength: 253 }),
  guest: GuestState,
  /** The size of each disk in MiB. */
  disks: Type.Array(Type.Integer({ minimum: 0 }), { maxItems: 64 }),
  /** The VM as a manifest describes it, without the fields that may be secret. */
  spec: Type.Record(Type.String(), Type.Unknown()),
});
export type InstanceBackup = Readonly<Static<typeof InstanceBackup>>;
