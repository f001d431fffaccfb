import { Type } from "typebox";

import { BackupInterval } from "#shared/model/instance-backups.ts";
import { VOLUME_MIB_MAX, VOLUME_MIB_MIN, VolumeName } from "#shared/model/volume-mounts.ts";
import { VOLUMES_MAX } from "#shared/registry/limits.ts";
import { whyUndeletable } from "#shared/registry/queries/volume-users.ts";
import { labelOf, namedVolumes, usersOf, volumeNamed } from "#shared/registry/queries/volumes.ts";
import { Peer, PLAIN_UUID, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { Volume } from "#shared/registry/records/volume.ts";
import { rule } from "./define-command.ts";
import { checkHostInService, putInstance } from "./instance.ts";
import { storeVolume } from "./own-volumes.ts";
import { done, recordDeleted, refuse, type Refused } from "./result-types.ts";

const Size = Type.Integer({ minimum: VOLUME_MIB_MIN, maximum: VOLUME_MIB_MAX });
const { grows, replicas } = Volume.properties;
const SCHEDULE = { backup_interval_h: Type.Optional(BackupInterval) };

const scheduleOf = ({ backup_interval_h: hours }: { readonly backup_interval_h?: number }) =>
  hours === undefined ? {} : { backupIntervalH: hours };

/** Creates a named volume. Its host makes the file system, and chooses a host for the replica. */
const create = rule(
  { id: Uuid, name: VolumeName, size: Size, grows, replicas, host: Peer, ...SCHEDULE },
  (state, { id, name, size, host, ...options }, { index, at }) => {
    if (!PLAIN_UUID.test(id))
      return refuse("bad_request", { field: "id", rule: "may contain only letters, digits, _ and -" });
    if (state.volumes.has(id) || volumeNamed(state, name) !== undefined)
      return refuse("change_refused", { what: `create the volume ${name}`, reason: "it exists already" });
    if (namedVolumes(state).length >= VOLUMES_MAX)
      return refuse("limit_reached", { what: "volumes", limit: VOLUMES_MAX });
    const settings = { size, grows: options.grows, replicas: options.replicas, ...scheduleOf(options) };
    const volume = { id, name, ...settings, host, next: null, term: index, made: false, createdAt: at };
    return checkHostInService(state, name, host) ?? done(storeVolume(state, volume));
  },
);

/** Changes a volume while it is in use. An instance's own volume changes with its disk. */
const change = rule(
  {
    id: Uuid,
    size: Type.Optional(Size),
    grows: Type.Optional(grows),
    replicas: Type.Optional(replicas),
    ...SCHEDULE,
  },
  (state, { id, ...command }, entry) => {
    const existing = state.volumes.get(id);
    if (existing === undefined) return volumeNotFound(id);
    const {
      size = existing.size,
      grows: isGrowing = existing.grows,
      replicas: copies = existing.replicas,
    } = command;
    if (size < existing.size)
      return refuse("change_refused", {
        what: `shrink the volume ${labelOf(state, existing)}`,
        reason: "volumes only grow",
      });
    const [instance] = existing.of === undefined ? [] : usersOf(state, existing);
    if (instance === undefined)
      return done(
        storeVolume(state, { ...existing, size, grows: isGrowing, replicas: copies, ...scheduleOf(command) }),
      );
    const options = { ...(isGrowing && { grows: isGrowing }), ...(copies === 1 && { replicas: copies }) };
    const disks = instance.disks.map((disk) => {
      const { grows: _grows, replicas: _replicas, ...same } = disk;
      return disk.uuid === existing.of?.disk ? { ...same, size, ...options } : disk;
    });
    return putInstance(state, { ...instance, disks }, entry);
  },
);

/** Submitted by the owner once the file system exists or is restored, and before anything is written to it. */
const markCreated = rule({ id: Uuid, host: Peer }, (state, { id, host }) => {
  const existing = state.volumes.get(id);
  if (existing?.host !== host) return staleVolume(id);
  const { awaitsBackup: _ended, ...others } = existing;
  return done(storeVolume(state, { ...others, made: true }));
});

/** Deletes a named volume. Each host erases its copy when it sees that. */
const remove = rule({ id: Uuid }, (state, { id }) => {
  const existing = state.volumes.get(id);
  if (existing === undefined) return volumeNotFound(id);
  const reason = whyUndeletable(state, existing);
  if (reason !== null)
    return refuse("change_refused", { what: `delete the volume ${labelOf(state, existing)}`, reason });
  state.volumes.delete(id);
  return done([recordDeleted("volumes", id)]);
});

export const volumeRules = {
  "volume.create": create,
  "volume.change": change,
  "volume.made": markCreated,
  "volume.delete": remove,
};

export function volumeNotFound(volume: string): Refused {
  return refuse("not_found", { what: `the volume ${volume}` });
}

export function staleVolume(id: string): Refused {
  return refuse("change_refused", {
    what: `change the volume ${id}`,
    reason: "it was modified concurrently; try again",
  });
}
