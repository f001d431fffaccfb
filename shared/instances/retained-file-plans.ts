import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import type { MemberId } from "#shared/lib/ids.ts";
import { RetainedFiles, type RetainedDisk } from "#shared/model/retained-files.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { Peer, PLAIN_UUID } from "#shared/registry/records/shared-field-schemas.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { onItsHost } from "./backup-plans.ts";
import type { ClusterView } from "./cluster-view.ts";
import {
  catchUpStep,
  DISK_TASK_TIMEOUT_MS,
  hostTaskStep,
  refusedPlan,
  settleStep,
  type InstancePlan,
} from "./job-steps.ts";

// Plans copying retained files into an instance, which need not be the one that they came from.

export const RESTORE_RETAINED_TASK = "instances.restore-retained";

const PlainUuid = Type.String({ pattern: PLAIN_UUID.source });

export const RestoreRetainedParams = Type.Object({
  uuid: PlainUuid,
  /** The files, and a host that has them. */
  retained: RetainedFiles.properties.id,
  entry: RetainedFiles.properties.entry,
  from: Peer,
  /** Which retained disk replaces which of the instance's. */
  disks: Type.Array(Type.Object({ from: PlainUuid, to: PlainUuid })),
  replacesHome: Type.Boolean(),
});
export type RestoreRetainedParams = Readonly<Static<typeof RestoreRetainedParams>>;

type Disk = Instance["disks"][number];

/** @param only The mount path, name or index of the disk to replace. The instance then keeps all its other files. */
export function restoreRetained(
  view: ClusterView,
  instance: Instance,
  files: RetainedFiles & { readonly peer: MemberId },
  only?: string,
): InstancePlan {
  const { uuid, name, kind, replica } = instance;
  const what = `restore ${name}`;
  if (kind !== files.kind)
    return refusedPlan(what, `it is of the kind ${kind}, but ${files.instance} was a ${files.kind}`);
  const disks = pairDisks(files, instance, only);
  if (typeof disks === "string") return refusedPlan(what, disks);
  const replacesHome = files.hasHome && only === undefined;
  const { id: retained, entry, peer: from } = files;
  const params: RestoreRetainedParams = { uuid, retained, entry, from, disks, replacesHome };
  return onItsHost(view, instance, (host) => [
    hostTaskStep(RESTORE_RETAINED_TASK, host, params, DISK_TASK_TIMEOUT_MS),
    settleStep(uuid, host, DISK_TASK_TIMEOUT_MS),
    ...(replica === undefined ? [] : [catchUpStep(uuid, host)]),
  ]);
}

/** Returns the directories of retained files that jobs are copying, which must not be pruned meanwhile. */
export function entriesBeingRestored(state: Readonly<RegistryState>): ReadonlySet<string> {
  const tasks = liveJobs(state)
    .map(awaitedStep)
    .flatMap((step) => (step?.do === "hosts" && step.work === RESTORE_RETAINED_TASK ? step.tasks : []));
  return new Set(
    tasks.flatMap(({ params }) => (Value.Check(RestoreRetainedParams, params) ? params.entry : [])),
  );
}

/** Returns how a user names a disk. */
export function diskLabelOf(
  { mount, name }: Partial<Pick<Disk, "mount" | "name">>,
  position: number,
): string {
  return mount ?? name ?? String(position);
}

/** Finds the instance's disk for each retained one, or returns why it cannot. */
function pairDisks(
  files: RetainedFiles,
  { disks }: Instance,
  only: string | undefined,
): RestoreRetainedParams["disks"] | string {
  if (only !== undefined && files.disks.length !== 1)
    return `--disk needs exactly one retained disk, but ${files.id} has ${files.disks.length}`;
  const pairs: RestoreRetainedParams["disks"] = [];
  for (const retained of files.disks) {
    const label = only ?? (retained.position === undefined ? null : diskLabelOf(retained, retained.position));
    if (label === null) return `${files.id} is a single disk; name the one that it replaces with --disk`;
    const disk = only === undefined ? counterpartOf(retained, files, disks) : diskLabeled(disks, only);
    if (disk === undefined || pairs.some(({ to }) => to === disk.uuid))
      return `it has no disk ${label}; add one of at least ${retained.size} MiB first`;
    if (disk.size < retained.size)
      return `its disk ${label} has ${disk.size} MiB; grow it to at least ${retained.size} MiB first`;
    pairs.push({ from: retained.uuid, to: disk.uuid });
  }
  return pairs;
}

function diskLabeled(disks: readonly Disk[], label: string): Disk | undefined {
  const named = disks.find(({ mount, name }) => label === mount || label === name);
  return named ?? disks.find((_, position) => label === String(position));
}

/** A volume is known by its path, and another disk by its name or else its position. */
function counterpartOf(
  retained: RetainedDisk,
  files: RetainedFiles,
  disks: readonly Disk[],
): Disk | undefined {
  if (retained.mount !== undefined) return disks.find(({ mount }) => mount === retained.mount);
  const namesake = disks.find(({ name }) => name === retained.name);
  if (namesake !== undefined) return namesake;
  const disk = disks[retained.position ?? -1];
  const isTaken = disk?.mount !== undefined || files.disks.some(({ name }) => name === disk?.name);
  return isTaken ? undefined : disk;
}
