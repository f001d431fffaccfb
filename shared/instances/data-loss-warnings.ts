import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { formatBytes, formatNameList, shellQuote } from "#shared/lib/human-readable-format.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import { identifiedBy, requestedLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import { isReplaced } from "#shared/registry/queries/scaling-groups.ts";
import { hasLostDisks, hasUnreplicatedData, assignedHostOf } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { diskRemoval, takesFinalBackup } from "./disk-removal.ts";
import { findExport } from "./export-lookup.ts";
import type { ClusterView } from "./cluster-view.ts";
import { EXPORT_TASK, IMPORT_TASK, RECREATE_DISKS_TASK } from "./operation-plans.ts";
import { DELETE_BACKUP_TASK, RESTORE_TASK } from "./backup-plans.ts";
import { keepsDataInVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { retainedEntryOf } from "#shared/model/retained-files.ts";
import { retainsFiles } from "#shared/registry/queries/retained-files.ts";
import { diskLabelOf, RESTORE_RETAINED_TASK, type RestoreRetainedParams } from "./retained-file-plans.ts";
import { unbackedVolumesOf } from "./unbacked-volumes.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { DELETE_INCARNATION_TASK } from "#shared/registry/queries/stored-incarnations.ts";
import { nodeIdOf } from "#shared/registry/queries/instance-owners.ts";

const MIB = 2 ** 20;

const DISK_ADDRESSES: Readonly<Record<Instance["kind"], string>> = {
  container: "mount point",
  vm: "device name",
  process: "variables",
  fake: "variables",
};

const FINAL_BACKUP = "A final backup is kept.";
const NO_FINAL_BACKUP = "No final backup is taken.";

type State = Readonly<RegistryState>;

const dataLoss = (text: string): Loss => requestedLoss("data", text);
const uptimeLoss = (text: string): Loss => requestedLoss("uptime", text);

/** Returns the data and uptime that an instance loses between `before` and the state after a plan's commands. */
export function instanceLosses(before: Instance, state: State, { isHostUp = true } = {}): Loss[] {
  const { uuid } = before;
  const node = nodeIdOf(before);
  const after = state.instances.get(uuid);
  const isBackedUp = (one: Instance): boolean => takesFinalBackup(state, { ...one, disks: before.disks });
  const losesBackup = isBackedUp(before) && !isBackedUp(after ?? before);
  if (after === before || (before.deleting && !losesBackup)) return [];
  const backup =
    isHostUp && !hasLostDisks(state, before) && isBackedUp(after ?? before) ? FINAL_BACKUP : NO_FINAL_BACKUP;
  const losses = changeLosses(state, before, after, backup);
  if (node === undefined) return losses.map((loss) => identifiedBy(loss, loss.text, uuid));
  // A reconciled group replaces instances without disks at any time, so their number may differ by the confirmation.
  if (before.disks.length === 0 && state.groupNodes.get(node)?.due !== undefined)
    return losses.map((loss) => identifiedBy(loss));
  // A scaling group replaces its instances and picks those to delete by itself, so a confirmation covers their number.
  const nameless = changeLosses(state, { ...before, name: "" }, after && { ...after, name: "" }, backup);
  return losses.map((loss, at) => identifiedBy(loss, nameless[at]?.identity ?? nameless[at]?.text));
}

/** `backup` is the sentence about the final backup. */
function changeLosses(state: State, before: Instance, after: Instance | undefined, backup: string): Loss[] {
  if (after === undefined || after.deleting) return [deletionLoss(state, after ?? before, backup)];
  const ofDisks = [...diskLosses(before, after, backup), ...unbackedVolumeLosses(state, before, after)];
  if (after.installed > before.installed) return [reinstallLoss(state, before, after, backup), ...ofDisks];
  return [...ofDisks, ...replicaLosses(state, before, after), ...downtime(before, after)];
}

function deletionLoss(state: State, instance: Instance, backup: string): Loss {
  const { name, disks } = instance;
  const text = isReplaced(state, instance)
    ? `Instance ${name} is replaced by a new instance and loses ${contentOf(disks)}.`
    : `Instance ${name} is deleted with ${contentOf(disks)}.`;
  return disks.length === 0
    ? withRetainedFiles(state, instance, text)
    : diskRemoval(withRetainedFiles(state, instance, `${text} ${backup}`));
}

function withRetainedFiles(state: State, instance: Instance, text: string): Loss {
  const { name, disks } = instance;
  if (!retainsFiles(state, instance)) return dataLoss(text);
  const restore = (target: string): string => restoreCommand(target, retainedEntryOf(instance));
  const wayBack =
    nodeIdOf(instance) === undefined
      ? `create ${name} again and run ${restore(name)}, or name another such instance there`
      : `run ${restore("NAME")} with the name of another such instance`;
  // A group without disks replaces its instances with each release.
  const isRoutine = nodeIdOf(instance) !== undefined && disks.length === 0;
  return retainedLoss(text, instance, isRoutine ? undefined : wayBack);
}

/** A container's files outside its disks last only while it stays on its host, with its image. */
function unbackedVolumeLosses(state: State, before: Instance, after: Instance): Loss[] {
  const isMoved = assignedHostOf(after) !== assignedHostOf(before);
  // Any other reinstall is reported as a loss already.
  if (!isMoved && !(after.installed > before.installed && keepsDataInVolumes(before))) return [];
  return unbackedVolumesOf(state, before).map((path) =>
    dataLoss(`Instance ${before.name} loses its files in ${path}, a VOLUME of its image that is on no disk.`),
  );
}

/** An instance finds its disks by position, so one that moves is no longer where the application writes. */
function diskLosses(before: Instance, after: Instance, backup: string): Loss[] {
  return before.disks.flatMap((one, from) => {
    const { uuid, name, size, mount } = one;
    const disk = `${mount === undefined ? `Disk ${name ?? from}` : `Volume ${mount}`} of instance ${before.name}`;
    const to = after.disks.findIndex((other) => other.uuid === uuid);
    if (to === from || (to !== -1 && mount !== undefined)) return [];
    if (to === -1) {
      const restore = restoreCommand(before.name, uuid, diskLabelOf(one, from));
      const wayBack = `add the disk again and run ${restore}`;
      return diskRemoval(
        retainedLoss(`${disk} (${formatBytes(size * MIB)}) is deleted. ${backup}`, before, wayBack),
      );
    }
    return requestedLoss(
      "writes",
      `${disk} keeps its data, but moves from position ${from} to ${to}, which changes its ${DISK_ADDRESSES[before.kind]}.`,
    );
  });
}

export function instanceTaskLosses(
  view: ClusterView,
  { work, tasks }: Extract<StepSpec, { do: "hosts" }>,
): Loss[] {
  return tasks.flatMap(({ peer, params }) => {
    if (work === DELETE_BACKUP_TASK) return dataLoss(`Backup ${String(params["backup"])} is deleted.`);
    if (work === DELETE_INCARNATION_TASK)
      return dataLoss(
        `${String(params["count"])} backups of the incarnation ${String(params["tag"])} are deleted. It last stored one at ${isoSeconds(epochMs(Number(params["newestMs"])))}; if it still runs, it loses them.`,
      );
    const instance = view.registry.instances.get(String(params["uuid"]));
    const host = view.registry.members.get(peer);
    if (instance === undefined || host === undefined) return [];
    const { name, wanted: desired } = instance;
    if (work === RECREATE_DISKS_TASK)
      return diskRemoval(dataLoss(`Missing disks of instance ${name} are replaced by empty ones.`));
    const replacement = replacementOf(work, params, instance);
    const { notes = [] } = params as { readonly notes?: readonly string[] };
    if (replacement !== null)
      return [
        retainedLoss(`${replacement} of instance ${name}.`, instance),
        ...notes.map((note) => dataLoss(`Instance ${name}: ${note}.`)),
        ...(desired === "up" ? [uptimeLoss(`Instance ${name} is down while it restarts.`)] : []),
      ];
    if (work !== EXPORT_TASK) return [];
    const overwrites = findExport(view, name, [host]) !== null;
    return [
      ...(overwrites ? [dataLoss(`The previous export of ${name} on ${host.name} is replaced.`)] : []),
      ...(desired === "up" ? [uptimeLoss(`Instance ${name} is stopped during the export.`)] : []),
    ];
  });
}

/** Says what a task replaces in an existing instance, or returns null if it is no restore. */
function replacementOf(work: string, params: Readonly<Record<string, unknown>>, instance: Instance) {
  if (work === RESTORE_TASK) return `Backup ${String(params["backup"])} replaces the disks`;
  if (work === IMPORT_TASK && params["inPlace"] === true)
    return `The export ${String(params["export"])} replaces the disks and the directory`;
  return work === RESTORE_RETAINED_TASK
    ? retainedReplacement(instance, params as RestoreRetainedParams)
    : null;
}

function retainedReplacement(
  instance: Instance,
  { retained, disks, replacesHome }: RestoreRetainedParams,
): string {
  const replaced = instance.disks.flatMap((disk, position) =>
    disks.some(({ to }) => to === disk.uuid) ? `disk ${diskLabelOf(disk, position)}` : [],
  );
  return `The retained copy ${retained} replaces ${formatNameList([...replaced, ...(replacesHome ? ["the directory"] : [])])}`;
}

/** Returns the data and uptime that a host's instances lose if it leaves the cluster. */
export function instanceDepartureLosses(state: State, peer: string): Loss[] {
  const host = nameOf(state, peer);
  return [...state.instances.values()].flatMap((instance) => {
    const { name, replica } = instance;
    if (replica?.host === peer) return dataLoss(`Instance ${name} loses its replica on ${host}.`);
    if (assignedHostOf(instance) !== peer) return [];
    return hasUnreplicatedData(state, instance)
      ? dataLoss(`Instance ${name} loses its disks, which only ${host} has. The files stay there.`)
      : uptimeLoss(`Instance ${name} stops on ${host}.`);
  });
}

function reinstallLoss(state: State, before: Instance, after: Instance, backup: string): Loss {
  const { name, disks } = before;
  const host = nameOf(state, assignedHostOf(before) ?? "");
  if (after.awaitsBackup !== undefined || before.awaitsBackup !== undefined)
    return dataLoss(`Instance ${name} gives up ${contentOf(disks)} on ${host}, which may have newer data.`);
  if (assignedHostOf(after) !== assignedHostOf(before))
    return diskRemoval(
      dataLoss(`Instance ${name} gets empty disks, and loses ${contentOf(disks)} on ${host}.`),
    );
  if (keepsDataInVolumes(before))
    return uptimeLoss(
      `Instance ${name} is down while it restarts from its image. Only its volumes are kept.`,
    );
  const wayBack = `run ${restoreCommand(name, retainedEntryOf(before))}`;
  if (disks.length === 0)
    return retainedLoss(`The reinstall erases the directory of instance ${name}.`, before, wayBack);
  const others = disks.length > 1 ? " Its other disks are kept." : "";
  const text = `The reinstall erases the first disk and the directory of instance ${name}.${others} ${backup}`;
  return diskRemoval(retainedLoss(text, before, wayBack));
}

function replicaLosses(state: State, { name, replica }: Instance, { replica: next }: Instance): Loss[] {
  if (replica === undefined || next === undefined) return [];
  const host = nameOf(state, replica.host);
  if (next.madeAt !== replica.madeAt)
    return [dataLoss(`The replica of instance ${name} on ${host} is discarded before a new one is built.`)];
  const isTrusted = replica.state === "behind" && next.state !== "behind";
  return isTrusted ? [dataLoss(`Instance ${name} loses the writes that its replica on ${host} lacks.`)] : [];
}

function downtime(before: Instance, after: Instance): Loss[] {
  if (before.wanted !== "up") return [];
  if (after.wanted !== "up") return [uptimeLoss(`Instance ${before.name} stops.`)];
  const restarts = after.restarted > before.restarted || after.host !== before.host;
  return restarts ? [uptimeLoss(`Instance ${before.name} is down while it restarts.`)] : [];
}

function contentOf(disks: Instance["disks"]): string {
  if (disks.length === 0) return "its directory";
  const size = formatBytes(disks.reduce((sum, disk) => sum + disk.size, 0) * MIB);
  return disks.length === 1 ? `its disk (${size})` : `its ${disks.length} disks (${size})`;
}

/** Adds to a loss of files whether they are retained. The way to get them back is no part of its identity. */
function retainedLoss(what: string, instance: Instance, wayBack?: string): Loss {
  if (DISK_TEMPLATES[instance.diskTemplate].inVolumes)
    return dataLoss(`${what} The previous data is not kept on the host.`);
  const text = `${what} The previous files stay on the host for a day, if there is free space.`;
  return wayBack === undefined
    ? dataLoss(text)
    : identifiedBy(dataLoss(`${text} To get them back, ${wayBack}.`), text);
}

function restoreCommand(instance: string, id: string, disk?: string): string {
  return `\`muster instances restore ${instance} --retained ${id}${disk === undefined ? "" : ` --disk ${shellQuote(disk)}`}\``;
}
