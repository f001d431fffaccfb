import type { Command } from "commander";

import { confirmRestore, requireBackup, runSnapshot } from "#agent/cli/command/snapshots-and-restores.ts";
import { callApi, CliError } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { tableWithNotes, unreachableHostWarnings } from "#agent/cli/output/format-backups.ts";
import { bytes, formatTime } from "#agent/cli/output/format-table.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import type { VolumeBackupList } from "#shared/contract/volumes.ts";
import { restoreBodyOf } from "#shared/lib/backup-choice.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

export function volumeBackupCommands(volumes: Command): void {
  clientCommand(volumes, "snapshot", "save a named volume to the backup store, without stopping its users")
    .argument("<name>")
    .action((volume: string, options: ConnectionOptions) =>
      runSnapshot(volume, nativeRequest("POST /volumes/:volume/snapshot", { volume }), options),
    );

  clientCommand(volumes, "backups", "list the snapshots and scheduled backups of named volumes")
    .argument("[name]", "name of a volume, which may have been deleted (default: all)")
    .action(async (name: string | undefined, options: ConnectionOptions) => {
      const all = await callApi(await targetOf(options), "GET /volume-backups");
      const backups = all.backups.filter(
        ({ volume }) => volume.toLowerCase() === (name ?? volume).toLowerCase(),
      );
      print(options, { ...all, backups }, () => backupsTable({ ...all, backups }));
    });

  clientCommand(volumes, "restore", "replace a named volume's files with a backup; its users restart")
    .argument("<name>")
    .argument("[backup]", "backup ID from `muster volumes backups` (default: the volume's latest backup)")
    .option("--empty", "use no backup, and leave the volume without files")
    .option("--force", "confirm the operation without a prompt")
    .action(restore);

  clientCommand(volumes, "delete-backup", "delete a named volume's snapshot or scheduled backup")
    .argument("<backup>", "backup ID from `muster volumes backups`")
    .action(async (id: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const request = nativeRequest("DELETE /volume-backups/:backup", { backup: id });
      await reviewLosses(target, options, { ...request, promptsInDoubt: true });
      print(options, await runJob(target, request), () => escapeControls(`deleted backup ${id}`));
    });
}

async function restore(
  text: string,
  id: string | undefined,
  options: ForceOptions & { readonly empty?: true },
): Promise<void> {
  if (options.empty && id !== undefined) throw new CliError("name either a backup or --empty");
  const target = await targetOf(options);
  const { name, instance } = await callApi(target, "GET /volumes/:volume", { volume: text });
  if (instance !== null)
    throw new CliError(
      escapeControls(`${name} is an instance's own volume; use \`muster instances restore ${instance}\``),
    );
  const listed = options.empty ? null : await callApi(target, "GET /volume-backups");
  const {
    backup,
    from = "an empty file system",
    notes = [],
  } = (listed && requireBackup(listed, { name, id }, (one) => one.volume === name && !one.deleted)) ?? {};
  const body = backup === undefined ? { backup: null } : restoreBodyOf(backup);
  const request = nativeRequest("POST /volumes/:volume/restore", { volume: name, body });
  await confirmRestore(target, options, { ...request, notes }, `replace the files of ${name} with ${from}`);
  const job = await runJob(target, request);
  const outcome = backup === undefined ? `emptied ${name}` : `restored ${name} from ${from}`;
  print(options, job, () => [outcome, ...notes].map(escapeControls).join("\n"));
}

function backupsTable(listed: VolumeBackupList): string {
  const rows = listed.backups.map((one) => [
    one.id,
    one.deleted ? `${one.volume} (deleted)` : one.volume,
    one.kind,
    formatTime(one.at_ms),
    bytes(one.bytes),
    one.found_at,
  ]);
  const known =
    rows.length === 0
      ? "no backups; create one with `muster volumes snapshot NAME`"
      : tableWithNotes(["BACKUP", "VOLUME", "KIND", "TIME", "SIZE", "HOST"], rows, listed.backups);
  return [known, ...unreachableHostWarnings(listed).map(escapeControls)].join("\n");
}
