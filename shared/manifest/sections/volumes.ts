import type { NamedVolumeSpec } from "#shared/contract/manifest-volumes.ts";
import type { Manifest } from "#shared/contract/manifest.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { constraintsOf, planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { deleteVolume } from "#shared/instances/volumes/backup-plans.ts";
import { creationSteps } from "#shared/instances/volumes/creation-plans.ts";
import { placeVolumes } from "#shared/instances/volumes/placement.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import { addUnbackedLoss, COPY_FIRST } from "#shared/manifest/image-volumes.ts";
import { linkedVolumes, type LinkedVolumes } from "#shared/manifest/linked-volumes.ts";
import {
  compact,
  diff,
  formatSize,
  mibOf,
  sortedMap,
  stepsOf,
  type Section,
} from "#shared/manifest/section.ts";
import { describeVolume, parseVolume, requireNoShrinking } from "#shared/manifest/volume-spec.ts";
import { DAILY_H } from "#shared/model/instance-backups.ts";
import { VOLUME_MIB_MAX, VOLUME_MIB_MIN, type OwnVolume } from "#shared/model/volume-mounts.ts";
import { findGroup, findHost } from "./cluster-and-hosts.ts";
import { hasVolumeRecords } from "#shared/registry/level-6/readers.ts";
import { backupIntervalOfVolume } from "#shared/registry/queries/backup-intervals.ts";
import { policyOf } from "#shared/registry/queries/instance-policy.ts";
import { reservedMibOf } from "#shared/registry/queries/instance-volumes.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import {
  namedVolumes,
  ownVolumesOf,
  volumeNamed,
  volumeSetsOf,
  labelOf,
  type VolumeSet,
} from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";

const KIND = "volume";

type Settings = Pick<Volume, "size" | "grows" | "replicas">;
interface Listed extends Settings {
  readonly name: string;
  readonly backup_interval_h: number;
}

const shown = ({ size, grows, replicas }: Settings, hours: number) => ({
  size: formatSize(size),
  grow: grows,
  replicas,
  backup_interval_h: hours,
});
const asOwn = ({ size, grows, replicas }: Settings): OwnVolume => ({
  size,
  ...(grows && { grows }),
  ...(replicas === 1 && { replicas }),
});

function defineVolume(draft: Draft, name: string, spec: NamedVolumeSpec | null): Listed {
  const [volume, path] = [parseVolume(spec ?? {}), ["volumes", name, "size"]];
  const before = volumeNamed(draft.state, name)?.size ?? 0;
  if (volume.size < VOLUME_MIB_MIN || volume.size > VOLUME_MIB_MAX)
    throw invalid(path, `must be from ${formatSize(VOLUME_MIB_MIN)} to ${formatSize(VOLUME_MIB_MAX)}`);
  requireNoShrinking(path, volume, before);
  return {
    name,
    size: Math.max(volume.size, before),
    grows: volume.grows ?? false,
    replicas: volume.replicas ?? 2,
    backup_interval_h: spec?.backup_interval_h ?? DAILY_H,
  };
}

function planChange(draft: Draft, existing: Volume, listed: Listed): void {
  const { name, size, ...settings } = listed;
  const fields = diff(
    shown(existing, backupIntervalOfVolume(existing)),
    shown(listed, listed.backup_interval_h),
  );
  // A volume that grows by itself may do so before the job runs.
  const change = {
    type: "volume.change",
    id: existing.id,
    ...settings,
    ...(size > existing.size && { size }),
  } as const;
  if (fields.length > 0)
    draft.add({
      action: "change",
      kind: KIND,
      name,
      fields,
      path: ["volumes", name],
      steps: stepsOf([change]),
    });
}

/** Chooses a host for new volumes that can also take all their users. */
function hostFor(
  draft: Draft,
  { users }: LinkedVolumes,
  created: readonly Listed[],
  planned: Map<MemberId, number>,
): MemberId {
  const { view, state } = draft;
  const usual = policyOf(state).std["memory-size"];
  const memory = users.reduce((sum, one) => sum + mibOf(one.memory ?? usual) * (one.size ?? 1), 0);
  const images = users
    .map(({ image = "" }) => pinImage(view, image))
    .filter(({ kind }) => kind === "container");
  const where = compact({
    host: findHost(state, users.find(({ host }) => host)?.host ?? "")?.peer,
    group: findGroup(state, users.find(({ group }) => group)?.group ?? "")?.uuid,
  });
  const disk = created.reduce((sum, one) => sum + reservedMibOf(one), 0);
  const needs = { disk, memory, users: images.map((image) => ({ ...image, nics: [] })) };
  const found = placeVolumes(view, needs, { among: constraintsOf(view, where).among, planned });
  if (found.host === null)
    throw invalid(
      ["volumes", created[0]?.name ?? ""],
      `no host can take it and its users: ${found.reasons.join("; ")}`,
    );
  planned.set(found.host.peer, (planned.get(found.host.peer) ?? 0) + memory);
  return found.host.peer;
}

/** Moves the smaller of these sets to the host of the largest, and returns that host. */
function gather(draft: Draft, sets: readonly VolumeSet[]): MemberId | undefined {
  const { state } = draft;
  const sizeOf = ({ volumes }: VolumeSet): number => volumes.reduce((sum, { size }) => sum + size, 0);
  const [largest, ...others] = sets.toSorted((a, b) => sizeOf(b) - sizeOf(a));
  for (const {
    volumes: [volume],
    host,
  } of others) {
    if (largest === undefined || volume === undefined || host === largest.host) continue;
    const name = labelOf(state, volume);
    const fields = [{ field: "host", from: nameOf(state, host), to: nameOf(state, largest.host) }];
    const { steps } = planOnLeader({ what: "move_volume", volume: volume.id, where: { host: largest.host } });
    draft.add({ action: "change", kind: KIND, name, fields, path: ["volumes", name], steps });
  }
  return largest?.host;
}

/** Moves an instance that is about to get its first volume to that volume's host. */
function bringInstance(draft: Draft, uuid: string, to: MemberId): void {
  const { state } = draft;
  const instance = state.instances.get(uuid);
  const { name = "", host = null } = instance ?? {};
  if (instance === undefined || host === null || host === to) return;
  if (draft.options.deployer)
    throw new AppError("forbidden", {
      needs: `change the volumes of instance ${name}: only an administrator can do that`,
    });
  addUnbackedLoss(draft, { path: ["instances", name], listed: {} }, [instance], COPY_FIRST);
  const fields = [{ field: "host", from: nameOf(state, host), to: nameOf(state, to) }];
  const { steps, locks } = planOnLeader({ what: "move_instance", instance: uuid, where: { host: to } });
  draft.add({ action: "change", kind: "instance", name, fields, path: ["instances", name], steps, locks });
}

function* applyVolumes(draft: Draft, manifest: Manifest): Steps<void> {
  const listed = new Map<string, Listed>();
  for (const [name, spec] of Object.entries(manifest.volumes ?? {})) {
    const other = listed.get(name.toLowerCase());
    if (other !== undefined)
      throw invalid(["volumes", name], `differs from ${other.name} only in letter case`);
    listed.set(name.toLowerCase(), defineVolume(draft, name, spec));
  }
  if (listed.size > 0 && !hasVolumeRecords(draft.state))
    throw invalid(["volumes"], "needs a finished upgrade of all hosts; see `muster status`");
  const planned = new Map<MemberId, number>();
  for (const linked of linkedVolumes(draft.state, manifest)) {
    const { state } = draft;
    const created: Listed[] = [];
    for (const volume of [...linked.names].flatMap((name) => listed.get(name) ?? [])) {
      const existing = volumeNamed(state, volume.name);
      if (existing === undefined) created.push(volume);
      else planChange(draft, existing, volume);
    }
    const existing = [...linked.names].flatMap((name) => volumeNamed(state, name) ?? []);
    const own = linked.instances.flatMap(({ uuid }) => ownVolumesOf(state, uuid));
    const joined = gather(draft, volumeSetsOf(state, [...existing, ...own]));
    const known = joined ?? linked.instances[0]?.host ?? null;
    const host = known ?? (created.length > 0 ? hostFor(draft, linked, created, planned) : null);
    if (host !== null) {
      for (const { uuid } of linked.instances) bringInstance(draft, uuid, host);
      for (const { name, ...settings } of created) {
        const fields = diff(null, shown(settings, settings.backup_interval_h));
        const steps = creationSteps({
          type: "volume.create",
          id: draft.options.newUuid(),
          name,
          ...settings,
          host,
        });
        draft.add({ action: "create", kind: KIND, name, fields, path: ["volumes", name], steps });
      }
    }
    yield;
  }
}

function describeNamed(volume: Volume): NamedVolumeSpec {
  const hours = backupIntervalOfVolume(volume);
  return { ...describeVolume(asOwn(volume)), ...(hours !== DAILY_H && { backup_interval_h: hours }) };
}

export const volumesSection: Section = {
  key: "volumes",
  export: ({ view }) => sortedMap(namedVolumes(view.registry).map((one) => [one.name, describeNamed(one)])),
  apply: applyVolumes,
  *prune(draft, { volumes = {} }) {
    const listed = new Set(Object.keys(volumes).map((name) => name.toLowerCase()));
    for (const volume of namedVolumes(draft.state)) {
      const { name } = volume;
      if (listed.has(name.toLowerCase())) continue;
      const { steps, locks } = deleteVolume(draft.view, volume);
      yield draft.add({ action: "delete", kind: KIND, name, fields: [], path: ["volumes"], steps, locks });
    }
  },
};
