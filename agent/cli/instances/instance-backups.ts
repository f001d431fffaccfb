import { Option, type Command } from "commander";

import { confirmRestore, requireBackup, runSnapshot } from "#agent/cli/command/snapshots-and-restores.ts";
import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { tableWithNotes, unreachableHostWarnings } from "#agent/cli/output/format-backups.ts";
import { bytes, formatTime } from "#agent/cli/output/format-table.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import type { InstanceBackupList } from "#shared/contract/workloads.ts";
import { restoreBodyOf } from "#shared/lib/backup-choice.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { fetchInstance, INSTANCE_HELP } from "./instances-client.ts";
import { restoreRetainedFiles, retainedFilesCommand } from "./retained-files.ts";

interface RestoreOptions extends ForceOptions {
  readonly retained?: string;
  readonly export?: string | true;
  readonly disk?: string;
}

export function backupIntervalOption(): Option {
  return new Option("--backup-every <hours>", "hours between scheduled backups; 0 for none").argParser(
    (text) => wholeNumber(0, 8760)(text.replace(/h$/i, "")),
  );
}

export function instanceBackupCommands(instances: Command): void {
  clientCommand(instances, "snapshot", "save an instance's disks to the backup store, without stopping it")
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      await runSnapshot(instance, nativeRequest("POST /instances/:instance/snapshot", { instance }), options);
    });

  clientCommand(instances, "backups", "list the snapshots and scheduled backups of instances")
    .argument("[name]", "name of an instance, which may have been deleted (default: all)")
    .action(async (name: string | undefined, options: ConnectionOptions) => {
      const all = await listBackups(await targetOf(options));
      const backups = all.backups.filter(
        ({ instance, instance_uuid: uuid }) =>
          name === undefined || [instance.toLowerCase(), uuid].includes(name.toLowerCase()),
      );
      print(options, { ...all, backups }, () => backupsTable({ ...all, backups }));
    });

  retainedFilesCommand(instances);

  clientCommand(
    instances,
    "restore",
    "replace disks with a backup, an export or retained files; the instance restarts",
  )
    .argument("<instance>", INSTANCE_HELP)
    .argument("[backup]", "backup ID from `muster instances backups` (default: the instance's latest backup)")
    .addOption(
      new Option(
        "--export [name]",
        "restore an export instead of a backup (default: the instance's own)",
      ).conflicts("retained"),
    )
    .option("--retained <id>", "restore files from `muster instances retained` instead of a backup")
    .option("--disk <disk>", "with --retained: the mount path, name or index of the only disk to replace")
    .option("--force", "confirm the operation without a prompt")
    .action(async (text: string, id: string | undefined, { retained, disk, ...options }: RestoreOptions) => {
      if ((retained ?? options.export) !== undefined && id !== undefined)
        throw new CliError(`name either a backup or ${retained === undefined ? "--export" : "--retained"}`);
      if (retained !== undefined) return restoreRetainedFiles(text, { id: retained, disk }, options);
      if (disk !== undefined) throw new CliError("--disk needs --retained");
      if (options.export !== undefined) return restoreExport(text, options.export, options);
      const target = await targetOf(options);
      const [{ uuid, name }, listed] = [await fetchInstance(target, text), await listBackups(target)];
      const { backup, from, notes } = requireBackup(
        listed,
        { name, id },
        (one) => one.instance_uuid === uuid,
      );
      const request = nativeRequest("POST /instances/:instance/restore", {
        instance: uuid,
        body: restoreBodyOf(backup),
      });
      await confirmRestore(
        target,
        options,
        { ...request, notes },
        `replace the disks of ${name} with ${from}`,
      );
      const job = await runJob(target, request);
      print(options, job, () => [`restored ${name} from ${from}`, ...notes].map(escapeControls).join("\n"));
    });

  clientCommand(instances, "delete-backup", "delete an instance's snapshot or scheduled backup")
    .argument("<backup>", "backup ID from `muster instances backups`")
    .action(async (id: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const request = nativeRequest("DELETE /instance-backups/:backup", { backup: id });
      await reviewLosses(target, options, { ...request, promptsInDoubt: true });
      print(options, await runJob(target, request), () => escapeControls(`deleted backup ${id}`));
    });
}

async function restoreExport(text: string, given: string | true, options: ForceOptions): Promise<void> {
  const target = await targetOf(options);
  const { uuid, name } = await fetchInstance(target, text);
  const body = { export: given === true ? name : given };
  const request = nativeRequest("POST /instances/:instance/restore-export", { instance: uuid, body });
  await confirmRestore(
    target,
    options,
    request,
    `replace the disks of ${name} with the export ${body.export}`,
  );
  print(options, await runJob(target, request), () =>
    escapeControls(`restored ${name} from the export ${body.export}`),
  );
}

function listBackups(target: Target): Promise<InstanceBackupList> {
  return callApi(target, "GET /instance-backups");
}

function backupsTable(listed: InstanceBackupList): string {
  const rows = listed.backups.map((one) => [
    one.id,
    one.instance,
    one.kind,
    formatTime(one.at_ms),
    bytes(one.bytes),
    one.guest,
    one.found_at,
  ]);
  const known =
    rows.length === 0
      ? "no backups; create one with `muster instances snapshot NAME`"
      : tableWithNotes(["BACKUP", "INSTANCE", "KIND", "TIME", "SIZE", "GUEST", "HOST"], rows, listed.backups);
  return [known, ...unreachableHostWarnings(listed).map(escapeControls)].join("\n");
}
