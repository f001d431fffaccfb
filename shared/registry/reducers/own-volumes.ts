import { hasOnlyVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { deterministicId } from "#shared/registry/queries/scaling-groups.ts";
import { ownVolumesOf, volumesOf } from "#shared/registry/queries/volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { recordDeleted, recordSet, type Touched } from "./result-types.ts";

/**
 * Makes the records of an instance's own volumes follow its disks. They exist while its host has its data, and all of
 * that is in volumes. So if the disks are emptied, or copied to another host as files, the replicas end.
 */
export function syncOwnVolumes(state: RegistryState, uuid: string): Touched[] {
  const instance = state.instances.get(uuid);
  const existing = ownVolumesOf(state, uuid);
  const desired = instance === undefined ? [] : recordsOf(state, instance, existing);
  const removed = existing.filter(({ id }) => !desired.some((one) => one.id === id));
  for (const { id } of removed) state.volumes.delete(id);
  return [
    ...removed.map(({ id }) => recordDeleted("volumes", id)),
    ...desired.flatMap((volume) => storeVolume(state, volume)),
  ];
}

function recordsOf(state: RegistryState, instance: Instance, existing: readonly Volume[]): Volume[] {
  const { uuid, host, term, made, source, disks, diskTemplate, changedAt: createdAt } = instance;
  if (host === null || !made || source !== null || diskTemplate !== "file" || !hasOnlyVolumes(instance))
    return [];
  const next = volumesOf(state, instance)[0]?.next ?? null;
  return disks.map(({ uuid: disk, size, grows = false, replicas = 2 as const }) => {
    const id = deterministicId("volume", `${uuid} ${disk}`, 0);
    const created = { id, of: { instance: uuid, disk }, host, next, term, made: false, createdAt };
    return {
      ...(existing.find((one) => one.id === id && one.host === host) ?? created),
      size,
      grows,
      replicas,
    };
  });
}

/** A volume with one copy has a replica only while it moves. */
export function storeVolume(state: RegistryState, volume: Volume): Touched[] {
  const { replica: _dropped, ...single } = volume;
  const stored = volume.replicas === 1 && volume.next === null ? single : volume;
  if (canonicalJson(stored) === canonicalJson(state.volumes.get(volume.id) ?? null)) return [];
  state.volumes.set(volume.id, stored);
  return [recordSet("volumes", volume.id)];
}
