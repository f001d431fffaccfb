import type { Queries } from "#agent/api/ports.ts";
import type { VolumeDetail, VolumeMount, VolumeSummary } from "#shared/contract/volumes.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { liveReportOf } from "#shared/instances/cluster-view.ts";
import { reportOfVolume } from "#shared/instances/volumes/redundancy.ts";
import { volumeStateOf, whyNoRecord } from "#shared/instances/volumes/volume-state.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { namedMountsIn } from "#shared/model/volume-mounts.ts";
import { backupIntervalOfVolume } from "#shared/registry/queries/backup-intervals.ts";
import { assignedHostOf, resolveInstance } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { workloadsUsing } from "#shared/registry/queries/volume-users.ts";
import {
  isVolumeLost,
  labelOf,
  namedVolumes,
  ownVolumesOf,
  usersOf,
  volumeNamed,
  volumeSetOf,
} from "#shared/registry/queries/volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Volume } from "#shared/registry/records/volume.ts";

const LOST = { state: "lost", reason: "no host has its files; restore it from a backup" } as const;

/** A volume as users name it. An instance's own volume may have no record, and is then only one of its disks. */
export type FoundVolume = { readonly name: string } & (
  | { readonly record: Volume }
  | { readonly record: undefined; readonly instance: Instance; readonly disk: Instance["disks"][number] }
);

function ownVolumes({ registry }: Queries, instance: Instance): FoundVolume[] {
  const records = ownVolumesOf(registry, instance.uuid);
  return instance.disks.flatMap((disk): FoundVolume | [] => {
    if (disk.mount === undefined) return [];
    const [name, record] = [
      `${instance.name}:${disk.mount}`,
      records.find(({ of }) => of?.disk === disk.uuid),
    ];
    return record === undefined ? { name, record, instance, disk } : { name, record };
  });
}

/** Lists the named volumes, and then the instances' own. */
export function allVolumes(queries: Queries): FoundVolume[] {
  const own = [...queries.registry.instances.values()].flatMap((one) => ownVolumes(queries, one));
  return [
    ...namedVolumes(queries.registry).map((record) => ({ name: record.name, record })),
    ...own.toSorted((a, b) => byText(a.name, b.name)),
  ];
}

/** Finds a volume by its name, or as `INSTANCE:PATH`. */
export function requireVolume(queries: Queries, text: string): FoundVolume {
  const record = volumeNamed(queries.registry, text);
  if (record !== undefined) return { name: record.name, record };
  const [, owner, path] = /^([^:]+):(.+)$/.exec(text) ?? [];
  const instance = owner === undefined ? undefined : resolveInstance(queries.registry, owner);
  const found =
    instance && ownVolumes(queries, instance).find(({ name }) => name === `${instance.name}:${path}`);
  if (found === undefined) throw new AppError("not_found", { what: `the volume ${text}` });
  return found;
}

export function mountsOf({ name: instance, disks, mounts }: Instance): VolumeMount[] {
  const own = disks.flatMap(({ mount: path }) =>
    path === undefined
      ? []
      : { volume: `${instance}:${path}`, instance, path, read_only: false, subpath: null },
  );
  const named = namedMountsIn(mounts).map(({ read_only = false, subpath = null, ...mount }) => ({
    ...mount,
    instance,
    read_only,
    subpath,
  }));
  return [...named, ...own];
}

export function toSummary(queries: Queries, found: FoundVolume): VolumeSummary {
  const { registry } = queries;
  const hostName = (peer: string | null = null) => (peer === null ? null : nameOf(registry, peer));
  if (found.record === undefined) {
    const [{ name, instance, disk }, host] = [found, assignedHostOf(found.instance)];
    return {
      name,
      instance: instance.name,
      size_mb: disk.size,
      used_mb: null,
      grow: false,
      replicas: 1,
      host: hostName(host),
      replica_host: null,
      moving_to: hostName(instance.next),
      state: host !== null && liveReportOf(queries, host) === null ? "host_down" : "one_copy",
      resynced_percent: null,
      reason: whyNoRecord(instance).why,
      problem: null,
      users: [instance.name],
    };
  }
  const { name, record } = found;
  const { state, reason } = isVolumeLost(registry, record) ? LOST : volumeStateOf(queries, record);
  const report = reportOfVolume(queries, record);
  return {
    name,
    instance: registry.instances.get(record.of?.instance ?? "")?.name ?? null,
    size_mb: record.size,
    used_mb: report?.usedMib ?? null,
    grow: record.grows,
    replicas: record.replicas,
    host: hostName(record.host),
    replica_host: hostName(record.replica?.host),
    moving_to: hostName(record.next),
    state,
    resynced_percent: state === "resyncing" ? (report?.resynced ?? null) : null,
    reason,
    problem: report?.why === reason ? null : (report?.why ?? null),
    users: workloadsUsing(registry, record),
  };
}

export function toDetail(queries: Queries, found: FoundVolume): VolumeDetail {
  const { registry } = queries;
  const users = found.record === undefined ? [found.instance] : usersOf(registry, found.record);
  const linked = found.record === undefined ? [] : volumeSetOf(registry, found.record).volumes;
  return {
    ...toSummary(queries, found),
    mounts: users.flatMap(mountsOf).filter(({ volume }) => volume.toLowerCase() === found.name.toLowerCase()),
    moves_with: linked
      .flatMap((one) => (one.id === found.record?.id ? [] : labelOf(registry, one)))
      .toSorted(byText),
    backup_interval_h: found.record?.name === undefined ? null : backupIntervalOfVolume(found.record),
  };
}
