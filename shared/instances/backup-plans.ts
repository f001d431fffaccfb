import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { whyNoBackups, type InstanceBackup } from "#shared/model/instance-backups.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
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
import { backupIntervalOf, backupIntervalOfVolume } from "#shared/registry/queries/backup-intervals.ts";
import { ownerOfBackup } from "#shared/registry/queries/backup-ids.ts";

// Plans snapshots and restores of instances, and decides when a scheduled backup is due.

export const SNAPSHOT_TASK = "instances.snapshot";
export const RESTORE_TASK = "instances.restore";
export const DELETE_BACKUP_TASK = "instances.delete-backup";

const HOUR_MS = 3_600_000;

type State = Readonly<RegistryState>;
/** A backup and a host that can read it. */
export type Located = Pick<InstanceBackup, "id" | "kind" | "disks" | "spec" | "authenticated"> & {
  readonly peer: MemberId;
};

export function snapshotInstance(view: ClusterView, instance: Instance): InstancePlan {
  const { uuid, name } = instance;
  const reason = whyNoBackups(instance);
  if (reason !== null) return refusedPlan(`take a snapshot of ${name}`, reason);
  return onItsHost(view, instance, (host) => [
    hostTaskStep(SNAPSHOT_TASK, host, { uuid }, DISK_TASK_TIMEOUT_MS),
  ]);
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

/** Groups the backups that can expire by instance: the scheduled ones of any incarnation or cluster. */
export function scheduledBackups(
  backups: readonly InstanceBackup[],
): ReadonlyMap<string, readonly InstanceBackup[]> {
  const scheduled = backups.filter(({ job }) => job === null);
  return Map.groupBy(scheduled, ({ instance }) => instance);
}

/**
 * Selects the expired backups of an instance that its scaling group has replaced or removed, including the newest. Each
 * release of a group would otherwise leave backups forever. Those of a deleted group stay.
 */
export function expiredOfFormerInstance(
  state: State,
  series: readonly InstanceBackup[],
  beforeMs: number,
): readonly string[] {
  const isFormerInstance = ({ instance, group = "" }: InstanceBackup): boolean =>
    state.scalingGroups.has(group) && !state.instances.has(instance);
  if (!series.every(isFormerInstance)) return [];
  return series.flatMap((one) => (one.at < beforeMs && ownerOfBackup(state, one) === "own" ? one.id : []));
}

/** Whether an instance's scheduled backup is due. It waits for the instance's jobs, which may be replacing the disks. */
export function isBackupDue(
  state: State,
  instance: Instance,
  newestMs: number | null,
  nowMs: number,
): boolean {
  const { uuid, made, deleting, source, migration, awaitsBackup } = instance;
  if (!made || deleting || awaitsBackup || source !== null || migration !== undefined) return false;
  return hasElapsed(backupIntervalOf(instance), newestMs, nowMs) && !hasJob(state, uuid);
}

/** Like `isBackupDue`, for a volume. */
export function isVolumeBackupDue(
  state: State,
  volume: Volume,
  newestMs: number | null,
  nowMs: number,
): boolean {
  const { id, made, awaitsBackup, next } = volume;
  if (!made || awaitsBackup || next !== null) return false;
  return hasElapsed(backupIntervalOfVolume(volume), newestMs, nowMs) && !hasJob(state, id);
}

function hasElapsed(hours: number | undefined, newestMs: number | null, nowMs: number): boolean {
  return hours !== undefined && hours > 0 && nowMs >= (newestMs ?? -Infinity) + hours * HOUR_MS;
}

function hasJob(state: State, uuid: string): boolean {
  return liveJobs(state).some(({ locks }) => locks.some(({ object }) => object === lockOf(uuid).object));
}
