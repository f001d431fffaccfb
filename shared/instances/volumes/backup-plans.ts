import { Type, type Static } from "typebox";

import { SNAPSHOT_TASK } from "#shared/instances/backup-plans.ts";
import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import {
  commands,
  DISK_TASK_TIMEOUT_MS,
  hostTaskStep,
  instancePlan,
  refusedPlan,
  settleStep,
  START_MS_MAX,
  type InstancePlan,
} from "#shared/instances/job-steps.ts";
import { InstanceBackup } from "#shared/model/instance-backups.ts";
import { backupIntervalOfVolume } from "#shared/registry/queries/backup-intervals.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";
import { whyUndeletable } from "#shared/registry/queries/volume-users.ts";
import {
  isLostOn,
  labelOf,
  survivorOf,
  usersOf,
  volumeSetOf,
  volumesIn,
} from "#shared/registry/queries/volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { Peer } from "#shared/registry/records/shared-field-schemas.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { needsOf, placeVolumes } from "./placement.ts";

// Plans the snapshots and restores of named volumes, and their deletion after a final backup.

export const RESTORE_VOLUME_TASK = "volumes.restore";

/** The backup that a volume is restored from. */
export const VolumeSource = Type.Object({
  id: InstanceBackup.properties.id,
  /** A host that can read the backup. */
  from: Peer,
  /** The volume's size in the backup, in MiB. */
  size: Type.Integer(),
  /** Whether the manifest must be authentic. */
  authenticated: Type.Optional(Type.Boolean()),
});
export type VolumeSource = Readonly<Static<typeof VolumeSource>>;

function liveOwnerOf(view: ClusterView, { host }: Volume): Member | null {
  return liveReportOf(view, host) === null ? null : (view.registry.members.get(host) ?? null);
}

export function snapshotVolume(view: ClusterView, volume: Volume): InstancePlan {
  const [{ registry }, { id }, owner] = [view, volume, liveOwnerOf(view, volume)];
  if (owner !== null)
    return instancePlan(id, owner, [hostTaskStep(SNAPSHOT_TASK, owner, { uuid: id }, DISK_TASK_TIMEOUT_MS)]);
  const reason = `its host ${nameOf(registry, volume.host)} is not responding`;
  return refusedPlan(`back up the volume ${labelOf(registry, volume)}`, reason);
}

/** Whether a volume is backed up before its deletion. A rehearsal has only copies. */
function takesFinalBackup({ registry }: ClusterView, volume: Volume): boolean {
  const hasFiles = volume.made && !volume.awaitsBackup && registry.members.has(volume.host);
  return hasFiles && backupIntervalOfVolume(volume) > 0 && !isRehearsal(registry);
}

export function deleteVolume(view: ClusterView, volume: Volume, { backup = true } = {}): InstancePlan {
  const [{ registry }, { id }, owner] = [view, volume, liveOwnerOf(view, volume)];
  const [label, deletion] = [labelOf(registry, volume), commands({ type: "volume.delete", id })];
  const [what, reason] = [`delete the volume ${label}`, whyUndeletable(registry, volume)];
  if (reason !== null) return refusedPlan(what, reason);
  if (!backup || !takesFinalBackup(view, volume)) return instancePlan(id, owner, [deletion]);
  if (owner === null)
    return refusedPlan(
      what,
      `its host ${nameOf(registry, volume.host)} is not responding; \`muster volumes delete ${label} --force --no-backup\` skips the final backup`,
    );
  const final = hostTaskStep(SNAPSHOT_TASK, owner, { uuid: id, isFinal: true }, DISK_TASK_TIMEOUT_MS);
  return instancePlan(id, owner, [final, deletion]);
}

/**
 * Plans replacing a named volume's files with a backup's, or with none. Its users restart once the backup has been
 * fetched and verified.
 */
export function restoreVolume(view: ClusterView, volume: Volume, backup?: VolumeSource): InstancePlan {
  const { id } = volume;
  const placed = ensureLiveOwner(view, volume, [volume]);
  const { host } = placed;
  if (host === null) return placed;
  const starting = usersOf(view.registry, volume).filter(
    (one) =>
      one.wanted === "up" &&
      runOwnerOf(one) === undefined &&
      awaitedVolumesOn(view, one, host).every((other) => other === volume),
  );
  const steps = [
    ...placed.steps,
    ...(backup && backup.size > volume.size
      ? [commands({ type: "volume.change", id, size: backup.size })]
      : []),
    hostTaskStep(RESTORE_VOLUME_TASK, host, { uuid: id, ...(backup && { backup }) }, DISK_TASK_TIMEOUT_MS),
    ...starting.map(({ uuid }) => settleStep(uuid, host, START_MS_MAX)),
  ];
  return { ...placed, steps };
}

/**
 * Plans giving a volume's set another owner for a restore, unless its own responds. Complete replicas stay in use.
 * While the owner is a member, only the volumes that are `restored` may lose their last copy.
 */
export function ensureLiveOwner(
  view: ClusterView,
  volume: Volume,
  restored: readonly Volume[],
): InstancePlan {
  const [{ registry }, { id, term }, owner] = [view, volume, liveOwnerOf(view, volume)];
  if (owner !== null) return instancePlan(id, owner, []);
  const set = volumeSetOf(registry, volume);
  const [survivor, former] = [survivorOf(registry, set) ?? undefined, nameOf(registry, set.host)];
  const what = `restore the volume ${labelOf(registry, restored[0] ?? volume)}`;
  const other = set.volumes.find(
    (one) => !restored.includes(one) && isLostOn(one, survivor ?? "") && !one.awaitsBackup,
  );
  if (other !== undefined && registry.members.has(set.host))
    return refusedPlan(
      what,
      `${former} is not responding, and has the only copy of the volume ${labelOf(registry, other)}, which would move along; bring that host back, or remove it`,
    );
  const among = survivor === undefined ? undefined : new Set([survivor]);
  const found = placeVolumes(view, needsOf(set, survivor), { beside: set.host, among });
  if (found.host === null) {
    const who = survivor === undefined ? "no host can" : "the host of its replicas cannot";
    return refusedPlan(what, `${who} take it from ${former}: ${found.reasons.join("; ")}`);
  }
  const steps = [commands({ type: "volume.abandon", id, term, to: found.host.peer })];
  return instancePlan(id, found.host, steps, [`restoring on ${found.host.name}`]);
}

/** Returns the named volumes whose restore an instance waits for once it is on this host. */
export function awaitedVolumesOn(
  { registry }: ClusterView,
  { mounts }: Instance,
  { peer }: Member,
): Volume[] {
  return volumesIn(registry, mounts).filter(
    (one) => one.awaitsBackup ?? (one.host !== peer && isLostOn(one, peer)),
  );
}
