import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { whyNoBackups } from "#shared/model/instance-backups.ts";
import type { InstanceExport } from "#shared/model/instance-reports.ts";
import { hasLostDisks, hasUnreplicatedData } from "#shared/registry/queries/instances.ts";
import { authenticationOf } from "#shared/registry/queries/usable-backups.ts";
import { ownVolumesOf, volumesIn } from "#shared/registry/queries/volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { onItsHost, RESTORE_TASK, type Located } from "./backup-plans.ts";
import type { ClusterView } from "./cluster-view.ts";
import {
  catchUpStep,
  commands,
  DISK_TASK_TIMEOUT_MS,
  hostOf,
  hostTaskStep,
  instancePlan,
  isHostResponsive,
  refusedPlan,
  settleStep,
  type InstancePlan,
} from "./job-steps.ts";
import { IMPORT_TASK, recreateDisks } from "./operation-plans.ts";
import {
  disksOfBackup,
  disksOfExport,
  unmatchedVolumeNotes,
  whyDisksDiffer,
  type SavedDisks,
} from "./saved-disks.ts";
import { awaitedVolumesOn, ensureLiveOwner } from "./volumes/backup-plans.ts";

/** Plans replacing an instance's disks with a backup's. It restarts once the backup has been fetched and verified. */
export function restoreInstance(view: ClusterView, instance: Instance, backup: Located): InstancePlan {
  const reason = whyNoBackups(instance);
  if (reason !== null) return refusedPlan(`restore ${instance.name}`, reason);
  return replaceDisks(view, instance, disksOfBackup(backup), RESTORE_TASK, {
    backup: backup.id,
    from: backup.peer,
    ...authenticationOf(backup),
  });
}

/** Plans replacing an instance's disks and its directory with an export's. The instance keeps its settings. */
export function restoreExport(
  view: ClusterView,
  instance: Instance,
  { host, found }: { readonly host: Member; readonly found: InstanceExport },
): InstancePlan {
  const params = { export: found.name, from: host.peer, inPlace: true };
  return replaceDisks(view, instance, disksOfExport(found), IMPORT_TASK, params);
}

function replaceDisks(
  view: ClusterView,
  instance: Instance,
  saved: SavedDisks,
  task: string,
  params: Readonly<Record<string, unknown>>,
): InstancePlan {
  const { uuid, name, replica } = instance;
  const reason = whyDisksDiffer(saved, instance);
  if (reason !== null) return refusedPlan(`restore ${name}`, reason);
  const notes = unmatchedVolumeNotes(saved, instance);
  const fetchOn = (host: Member): StepSpec =>
    hostTaskStep(task, host, { uuid, ...params, ...(notes.length > 0 && { notes }) }, DISK_TASK_TIMEOUT_MS);
  const own = hostOf(view, instance);
  const isStranded =
    own !== null && !isHostResponsive(view, own) && hasUnreplicatedData(view.registry, instance);
  if (isStranded || hasLostDisks(view.registry, instance))
    return restoreOnNewHost(view, instance, fetchOn, isStranded ? own : null);
  return onItsHost(view, instance, (host) => [
    fetchOn(host),
    settleStep(uuid, host, DISK_TASK_TIMEOUT_MS),
    ...(replica === undefined ? [] : [catchUpStep(uuid, host)]),
  ]);
}

/**
 * The instance is stopped until the saved disks are in place, so that it never runs with the empty ones that it gets
 * first. Its disks count as lost until then, so a failed restore can be repeated.
 */
function restoreOnNewHost(
  view: ClusterView,
  instance: Instance,
  fetchOn: (host: Member) => StepSpec,
  unresponsive: Member | null,
): InstancePlan {
  const { uuid, awaitsBackup: desired = instance.wanted } = instance;
  const others = view.registry.members.keys().filter((peer) => peer !== unresponsive?.peer);
  const elsewhere = unresponsive === null ? {} : { among: new Set(others) };
  // An instance changes its host only together with its named volumes.
  const [named] = volumesIn(view.registry, instance.mounts);
  const rebuild =
    named === undefined
      ? recreateDisks(view, { ...instance, wanted: "down" }, elsewhere)
      : ensureLiveOwner(view, named, ownVolumesOf(view.registry, uuid));
  const { host } = rebuild;
  if (host === null) return rebuild;
  const stop = (awaits: boolean, offline = false): StepSpec =>
    commands({
      type: "instance.stop",
      uuid,
      ...(offline && { offline }),
      awaits_backup: awaits,
    });
  const steps = [
    stop(true),
    ...rebuild.steps,
    fetchOn(host),
    desired === "up" ? commands({ type: "instance.start", uuid }) : stop(false, desired === "offline"),
    ...(awaitedVolumesOn(view, instance, host).length > 0
      ? []
      : [settleStep(uuid, host, DISK_TASK_TIMEOUT_MS)]),
  ];
  return instancePlan(uuid, host, steps, rebuild.log);
}
