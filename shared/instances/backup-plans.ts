import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { isRecord } from "#shared/lib/json.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { whyNoBackups, type InstanceBackup } from "#shared/model/instance-backups.ts";
import { hasClusterTag } from "#shared/registry/queries/backup-ids.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { ClusterView } from "./cluster-view.ts";
import {
  DISK_TASK_TIMEOUT_MS,
  hostOf,
  hostTaskStep,
  instancePlan,
  isHostResponsive,
  lockOf,
  noHostFailure,
  refusedPlan,
  START_MS_MAX,
  unreachableFailure,
  type InstancePlan,
} from "./job-steps.ts";

// Plans snapshots and restores of VMs, and decides when a scheduled backup is due.

export const SNAPSHOT_TASK = "instances.snapshot";
export const RESTORE_TASK = "instances.restore";
export const DELETE_BACKUP_TASK = "instances.delete-backup";

const HOUR_MS = 3_600_000;

type State = Readonly<RegistryState>;
/** A backup and a host that can read it. */
export type Located = Pick<InstanceBackup, "id" | "disks" | "spec"> & { readonly peer: MemberId };

export function snapshotInstance(view: ClusterView, instance: Instance): InstancePlan {
  const { uuid, name } = instance;
  const reason = whyNoBackups(instance);
  if (reason !== null) return refusedPlan(`take a snapshot of ${name}`, reason);
  return onItsHost(view, instance, (host) => [
    hostTaskStep(SNAPSHOT_TASK, host, { uuid }, DISK_TASK_TIMEOUT_MS),
  ]);
}

/** Returns why a backup does not fit a VM's disks, or null if it does. Disks are matched by position. */
export function whyDisksDiffer(
  { id, disks, spec }: Pick<InstanceBackup, "id" | "disks" | "spec">,
  instance: Pick<Instance, "disks">,
): string | null {
  const names = [spec["disks"]].flat().map((disk) => (isRecord(disk) ? disk["name"] : undefined));
  const moved = instance.disks.find(({ name }, i) => names.includes(name) && names[i] !== name);
  if (moved !== undefined)
    return `backup ${id} has the disk ${moved.name} at index ${names.indexOf(moved.name)}; put the VM's disks in that order`;
  const sizes = instance.disks.map(({ size }) => size);
  if (sizes.length === disks.length && disks.every((size, i) => size <= (sizes[i] ?? 0))) return null;
  return `backup ${id} has disks of ${disks.join(", ")} MiB, and needs as many, at least that large`;
}

export function deleteBackupStep({ id, peer }: Pick<Located, "id" | "peer">): StepSpec {
  return hostTaskStep(DELETE_BACKUP_TASK, { peer }, { backup: id }, START_MS_MAX);
}

export function onItsHost(
  view: ClusterView,
  instance: Instance,
  stepsOn: (host: Member) => readonly StepSpec[],
): InstancePlan {
  const host = hostOf(view, instance);
  if (host === null) return noHostFailure(instance);
  return isHostResponsive(view, host)
    ? instancePlan(instance.uuid, host, stepsOn(host))
    : unreachableFailure(host);
}

/** Groups the backups that expire by VM: the scheduled ones that this cluster made. */
export function scheduledBackups(
  state: State,
  backups: readonly InstanceBackup[],
): ReadonlyMap<string, readonly InstanceBackup[]> {
  const own = backups.filter(({ id, job }) => job === null && hasClusterTag(state, id));
  return Map.groupBy(own, ({ instance }) => instance);
}

/** Whether a VM's scheduled backup is due. It waits for the VM's jobs, which may be replacing the disks. */
export function isBackupDue(
  state: State,
  instance: Instance,
  newestMs: number | null,
  nowMs: number,
): boolean {
  const { uuid, backupIntervalH, made, deleting, source, migration } = instance;
  if (backupIntervalH === undefined || nowMs < (newestMs ?? -Infinity) + backupIntervalH * HOUR_MS)
    return false;
  if (!made || deleting || source !== null || migration !== undefined) return false;
  return !liveJobs(state).some(({ locks }) => locks.some(({ object }) => object === lockOf(uuid).object));
}
