import type { Loss } from "#shared/model/data-loss-warning.ts";
import { whyNoBackups } from "#shared/model/instance-backups.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// The rule for removing a disk or volume, whichever command or controller does it: a request needs force, and the
// instance's host takes a final backup first (agent/instances/backups/final-backups.ts).

type State = Pick<RegistryState, "cluster">;

/** Whether a host backs up an instance before it removes one of these disks. */
export function takesFinalBackup(
  state: State,
  instance: Pick<Instance, "kind" | "disks" | "backupIntervalH" | "awaitsBackup">,
): boolean {
  // Empty disks that stand in for lost ones must not become the newest backup. A rehearsal has only copies.
  if (instance.awaitsBackup !== undefined || isRehearsal(state)) return false;
  return instance.backupIntervalH !== 0 && whyNoBackups(instance) === null;
}

/** Returns the command after which an instance is deleted without a final backup. */
export function waiveFinalBackup({ uuid }: Pick<Instance, "uuid">): Command {
  return { type: "instance.change", uuid, backup_interval_h: 0 };
}

/** Marks the loss of a disk or volume. */
export function diskRemoval(loss: Loss): Loss {
  return { ...loss, needs_force: true };
}
