import { liveReportOf } from "#shared/instances/cluster-view.ts";
import { isRetiredKept } from "#shared/instances/disk-space-reserve.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { warningLine } from "#shared/lib/log-warnings.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import { retainedEntryOf } from "#shared/model/retained-files.ts";
import { assignedHostOf, isStandalone } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Draft } from "./draft.ts";

/** Returns what a finished plan says about the disks that it removes, beyond the loss of each. */
export function retentionNotes(draft: Draft): string[] {
  const { before, state } = draft;
  const losing = [...before.registry.instances.values()].filter((one) =>
    losesDisk(one, state.instances.get(one.uuid)),
  );
  const deleted = losing.filter(({ uuid }) => !state.instances.has(uuid));
  return [...fullHostWarnings(draft, losing), ...renameNotes(draft, deleted.filter(isStandalone))];
}

function losesDisk({ disks, deleting, installed }: Instance, after: Instance | undefined): boolean {
  if (deleting || disks.length === 0) return false;
  if (after === undefined) return true;
  const isReinstalled = after.installed > installed && disks[0]?.mount === undefined;
  return isReinstalled || disks.some(({ uuid }) => !after.disks.some((disk) => disk.uuid === uuid));
}

/** Hosts report the free space of their persistent directory, which holds the instances' by default. */
function fullHostWarnings({ before }: Draft, losing: readonly Instance[]): string[] {
  const local = losing.filter(({ diskTemplate }) => !DISK_TEMPLATES[diskTemplate].isShared);
  const full = [...new Set(local.flatMap((one) => assignedHostOf(one) ?? []))].filter((peer) => {
    const disk = liveReportOf(before, peer)?.facts.live.storage.find(({ kind }) => kind === "persistent");
    if (disk === undefined || disk.size === null || disk.free === null) return false;
    return !isRetiredKept({ totalBytes: disk.size, freeBytes: disk.free }, { ageMs: 0, neededBytes: 0 });
  });
  if (full.length === 0) return [];
  const hosts = formatNameList(full.map((peer) => nameOf(before.registry, peer)));
  return [
    warningLine(`too little space is free on ${hosts} to retain disks, so expect them to be erased at once`),
  ];
}

/** A manifest knows an instance only by its name, so one that goes while another comes has probably been renamed. */
function renameNotes({ before, state }: Draft, [former, ...others]: readonly Instance[]): string[] {
  if (former === undefined || others.length > 0) return [];
  const [successor, ...more] = [...state.instances.values()].filter(
    (one) =>
      !before.registry.instances.has(one.uuid) &&
      isStandalone(one) &&
      one.kind === former.kind &&
      one.disks.length > 0,
  );
  if (successor === undefined || more.length > 0) return [];
  const { name } = successor;
  const isRetained = !DISK_TEMPLATES[former.diskTemplate].inVolumes;
  const later = `, or run \`muster instances restore ${name} --retained ${retainedEntryOf(former)}\` afterwards`;
  return [
    `Instance ${name} starts with empty disks. To give it those of ${former.name}, first stop that and run \`muster instances rename ${former.name} ${name}\`${isRetained ? later : ""}.`,
  ];
}
