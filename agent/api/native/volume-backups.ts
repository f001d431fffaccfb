import type { Queries } from "#agent/api/ports.ts";
import type { Found } from "#agent/ports/backup-store.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { deleteBackupStep } from "#shared/instances/backup-plans.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { snapshotVolume } from "#shared/instances/volumes/backup-plans.ts";
import type { OperationPlan } from "#shared/jobs/operation-plan.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import { ENCRYPTED_VERSION } from "#shared/model/stored-backups.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { authenticationOf, standingOf } from "#shared/registry/queries/usable-backups.ts";
import type { NamedVolume } from "#shared/registry/queries/volumes.ts";

import {
  chooseFromAllHosts,
  listAllBackups,
  requireStillAuthenticated,
  warningsOf,
} from "./backup-lookup.ts";
import { JOB_NOTE } from "./jobs.ts";
import { defineRoutes, OPERATE, READ_CLUSTER, WRITE } from "./route-access.ts";
import { submitJob } from "./submit-job.ts";
import { requireVolume } from "./volume-view.ts";
import { refusal } from "./volumes.ts";

/** Routes that take, list, restore and delete the backups of named volumes. */
export const volumeBackupRoutes = defineRoutes("Volumes", (route, { queries, jobs, instanceBackups }) => {
  route("GET /volume-backups", READ_CLUSTER)
    .describe("listVolumeBackups", "List the snapshots and scheduled backups of named volumes, newest first")
    .handle(async () => {
      const { registry } = queries;
      const { backups, unreached } = await listAllBackups(queries, instanceBackups);
      return {
        backups: backups
          .filter(({ isVolume }) => isVolume)
          .map((backup) => ({
            id: backup.id,
            volume: backup.name,
            deleted: !registry.volumes.has(backup.instance),
            kind: backup.job === null ? ("scheduled" as const) : ("snapshot" as const),
            at_ms: backup.at,
            bytes: backup.bytes,
            encrypted: backup.version === ENCRYPTED_VERSION,
            found_at: nameOf(registry, backup.peer),
            ...standingOf(registry, backup),
          })),
        not_reached: unreached,
      };
    });

  route("POST /volumes/:volume/snapshot", OPERATE)
    .describe("snapshotVolume", "Save a named volume to the backup store, without stopping its users")
    .about(JOB_NOTE)
    .handle((request, reply) => {
      const volume = requireNamedVolume(queries, "snapshot", request.params.volume);
      const op = { name: "VOLUME_SNAPSHOT", params: { name: volume.name } };
      return submitJob(jobs, request, reply, { ...op, ...snapshotVolume(queries, volume) });
    });

  route("POST /volumes/:volume/restore", WRITE)
    .describe("restoreVolume", "Replace a named volume's files with those of a backup; its users restart")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { backup: id, authenticated } = request.body;
      const volume = requireNamedVolume(queries, "restore", request.params.volume);
      const backup = id === null ? null : await chooseFromAllHosts(queries, instanceBackups, id);
      if (backup !== null) requireStillAuthenticated(backup, authenticated);
      return {
        ...(await submitJob(jobs, request, reply, volumeRestore(volume, backup))),
        ...warningsOf(backup),
      };
    });

  route("DELETE /volume-backups/:backup", WRITE)
    .describe("deleteVolumeBackup", "Delete a named volume's backup")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const backup = await chooseFromAllHosts(queries, instanceBackups, request.params.backup);
      requireOfVolume(backup);
      const op = { name: "VOLUME_BACKUP_DELETE", params: { name: backup.name, backup: backup.id } };
      return submitJob(jobs, request, reply, { ...op, steps: [deleteBackupStep(backup)] });
    });
});

/** Returns the operation that restores a volume from a backup, or without one empties it. */
export function volumeRestore({ id, name }: NamedVolume, found: Found<InstanceBackup> | null): OperationPlan {
  if (found !== null) requireOfVolume(found);
  const backup = found && {
    id: found.id,
    from: found.peer,
    size: found.disks[0] ?? 0,
    ...authenticationOf(found),
  };
  return {
    name: "VOLUME_RESTORE",
    params: { name, ...(backup && { backup: backup.id }) },
    ...planOnLeader({ what: "restore_volume", volume: id, where: {}, ...(backup && { backup }) }),
  };
}

function requireOfVolume({ id, isVolume }: Found<InstanceBackup>): void {
  if (!isVolume)
    throw new AppError("bad_request", { field: "backup", rule: `must be of a named volume, unlike ${id}` });
}

function requireNamedVolume(queries: Queries, verb: "snapshot" | "restore", text: string): NamedVolume {
  const found = requireVolume(queries, text);
  if (found.record?.name !== undefined) return found.record as NamedVolume;
  throw refusal(verb, found, `it is an instance's own; use \`muster instances ${verb}\``);
}
