import { formatBytes, formatNameList } from "#shared/lib/human-readable-format.ts";
import { diskRemoval } from "#shared/instances/disk-removal.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { requestedLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import {
  hasCopyOn,
  isInSyncOn,
  isLackingOn,
  labelOf,
  unreplicatedVolumesOn,
  usersOf,
  volumeSetOf,
  volumesOn,
} from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { RESTORE_VOLUME_TASK, type VolumeSource } from "./backup-plans.ts";

/** Returns the data and uptime that a command for a volume costs. `state` is the registry before it. */
export function volumeLosses(state: Readonly<RegistryState>, command: Command): Loss[] {
  const volume =
    command.type.startsWith("volume.") && "id" in command ? state.volumes.get(String(command.id)) : undefined;
  if (volume === undefined) return [];
  const subject = `Volume ${labelOf(state, volume)}`;
  if (command.type === "volume.delete")
    return [
      diskRemoval(
        requestedLoss(
          "data",
          `${subject} (${formatBytes(volume.size * 2 ** 20)}) is deleted with all its files.`,
        ),
      ),
    ];
  if (command.type === "volume.change" && command.replicas === 1 && volume.replica !== undefined)
    return [requestedLoss("data", `${subject} loses its replica on ${nameOf(state, volume.replica.host)}.`)];
  const { volumes, users } = volumeSetOf(state, volume);
  if (command.type === "volume.switch")
    return volumes
      .filter((one) => command.force === true && hasCopyOn(one, command.to) && !isInSyncOn(one, command.to))
      .map((one) => diskRemoval(outdatedReplicaLoss(state, one, command.to)));
  if (command.type === "volume.abandon")
    return volumes.flatMap((one) => abandonmentLosses(state, one, command.to));
  if (command.type !== "volume.move" || command.to === null) return [];
  const { to } = command;
  const running = users.filter(({ wanted: desired }) => desired === "up").map(({ name }) => name);
  const discarded = volumes.flatMap((one) =>
    one.replica === undefined || one.replica.host === to
      ? []
      : requestedLoss(
          "data",
          `The replica of volume ${labelOf(state, one)} on ${nameOf(state, one.replica.host)} is discarded before ${nameOf(state, to)} gets a copy.`,
        ),
  );
  // The text is the same whichever of a set's volumes the command names.
  const labels = formatNameList(volumes.map((one) => labelOf(state, one)));
  const moves = volumes.length === 1 ? `Volume ${labels} moves` : `Volumes ${labels} move`;
  const effect =
    running.length === 0 ? "and cannot be mounted for a moment" : `which restarts ${formatNameList(running)}`;
  return [...discarded, requestedLoss("uptime", `${moves} to ${nameOf(state, to)}, ${effect}.`)];
}

function outdatedReplicaLoss(state: Readonly<RegistryState>, volume: Volume, peer: MemberId): Loss {
  return requestedLoss(
    "data",
    `Volume ${labelOf(state, volume)} loses the writes that its replica on ${nameOf(state, peer)} lacks. If a resync was under way, its file system may be damaged.`,
  );
}

function abandonmentLosses(state: Readonly<RegistryState>, volume: Volume, to: MemberId): Loss[] {
  if (!isLackingOn(volume, to) || volume.awaitsBackup) return [];
  if (hasCopyOn(volume, to)) return [outdatedReplicaLoss(state, volume, to)];
  const text = `Volume ${labelOf(state, volume)} gives up its files on ${nameOf(state, volume.host)}, which may be newer than its backup.`;
  return [requestedLoss("data", text)];
}

/** Returns the data and uptime that the restore of a volume costs. */
export function volumeTaskLosses(
  state: Readonly<RegistryState>,
  { work, tasks }: Extract<StepSpec, { do: "hosts" }>,
): Loss[] {
  return (work === RESTORE_VOLUME_TASK ? tasks : []).flatMap(({ params }) => {
    const { uuid, backup } = params as { readonly uuid: string; readonly backup?: VolumeSource };
    const volume = state.volumes.get(uuid);
    if (volume === undefined) return [];
    const label = labelOf(state, volume);
    const running = usersOf(state, volume).flatMap((one) => (one.wanted === "up" ? one.name : []));
    const restart = `Volume ${label} gets new files, which restarts ${formatNameList(running)}.`;
    return [
      requestedLoss(
        "data",
        backup === undefined
          ? `Volume ${label} loses all its files.`
          : `Backup ${backup.id} replaces the files of volume ${label}.`,
      ),
      ...(running.length > 0 ? [requestedLoss("uptime", restart)] : []),
    ];
  });
}

/** Returns the copies that volumes lose if a host leaves the cluster. `instanceDepartureLosses` covers an instance's only one. */
export function volumeDepartureLosses(state: Readonly<RegistryState>, peer: MemberId): Loss[] {
  const host = nameOf(state, peer);
  return [
    ...unreplicatedVolumesOn(state, peer).map(({ name }) =>
      requestedLoss(
        "data",
        `Volume ${name} is lost, because no host can take it over from ${host} with all its writes. The files stay there.`,
      ),
    ),
    ...volumesOn(state, peer).replicas.map((one) =>
      requestedLoss("data", `Volume ${labelOf(state, one)} loses its replica on ${host}.`),
    ),
  ];
}
