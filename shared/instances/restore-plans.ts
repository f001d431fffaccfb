import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { whyNoBackups } from "#shared/model/instance-backups.ts";
import { hasLostDisks } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { onItsHost, RESTORE_TASK, whyDisksDiffer, type Located } from "./backup-plans.ts";
import type { ClusterView } from "./cluster-view.ts";
import {
  catchUpStep,
  commands,
  DISK_TASK_TIMEOUT_MS,
  hostTaskStep,
  refusedPlan,
  settleStep,
  type InstancePlan,
} from "./job-steps.ts";
import { recreateDisks } from "./operation-plans.ts";

/** Plans replacing a VM's disks. A running VM restarts once the backup has been fetched and verified. */
export function restoreInstance(view: ClusterView, instance: Instance, backup: Located): InstancePlan {
  const { uuid, name, replica } = instance;
  const reason = whyNoBackups(instance) ?? whyDisksDiffer(backup, instance);
  if (reason !== null) return refusedPlan(`restore ${name}`, reason);
  const fetchOn = (host: Member): StepSpec =>
    hostTaskStep(RESTORE_TASK, host, { uuid, backup: backup.id, from: backup.peer }, DISK_TASK_TIMEOUT_MS);
  if (hasLostDisks(view.registry, instance)) return restoreOnNewHost(view, instance, fetchOn);
  return onItsHost(view, instance, (host) => [
    fetchOn(host),
    settleStep(uuid, host, DISK_TASK_TIMEOUT_MS),
    ...(replica === undefined ? [] : [catchUpStep(uuid, host)]),
  ]);
}

/** The VM is stopped until the backup is in place, so that it never runs with the empty disks that it gets first. */
function restoreOnNewHost(
  view: ClusterView,
  instance: Instance,
  fetchOn: (host: Member) => StepSpec,
): InstancePlan {
  const { uuid, wanted: desired } = instance;
  const rebuild = recreateDisks(view, { ...instance, wanted: "down" });
  const { host } = rebuild;
  if (host === null) return rebuild;
  const steps = [
    commands({ type: "instance.stop", uuid }),
    ...rebuild.steps,
    fetchOn(host),
    ...(desired === "up" ? [commands({ type: "instance.start", uuid })] : []),
    settleStep(uuid, host, DISK_TASK_TIMEOUT_MS),
  ];
  return { ...rebuild, steps };
}
