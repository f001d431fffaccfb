import { Option, type Command } from "commander";

import { callApi } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  defaultCommand,
  print,
  requireSize,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { backupIntervalOption } from "#agent/cli/instances/instance-backups.ts";
import { bytes, keyValueTable, table } from "#agent/cli/output/format-table.ts";
import { forcedIf, nativeRequest } from "#shared/contract/native-request.ts";
import { describeMount, volumeStateWord } from "#shared/contract/volume-words.ts";
import type { VolumeDetail, VolumeSummary } from "#shared/contract/volumes.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { volumeBackupCommands } from "./volume-backups.ts";
import { transferCommands, VOLUME_HELP } from "./volume-transfers.ts";

interface CreateOptions extends ConnectionOptions {
  readonly size?: string;
  readonly grow?: true;
  readonly replicas?: "1" | "2";
  readonly host?: string;
  readonly backupEvery?: number;
}

export function volumeCommands(program: Command): void {
  const volumes = program.command("volumes").description("manage the volumes that hold containers' files");

  defaultCommand(volumes, "list", "list the named volumes, and the instances' own").action(
    async (options: ConnectionOptions) => {
      const { volumes: found } = await callApi(await targetOf(options), "GET /volumes");
      print(options, found, () => volumesTable(found));
    },
  );

  clientCommand(volumes, "show", "show a volume with its copies and its users")
    .argument("<volume>", VOLUME_HELP)
    .action(async (volume: string, options: ConnectionOptions) => {
      const found = await callApi(await targetOf(options), "GET /volumes/:volume", { volume });
      print(options, found, () => volumeTable(found));
    });

  clientCommand(volumes, "create", "create a named volume")
    .argument("<name>")
    .option("--size <size>", "size, such as 20G (default: it starts at 10G, and grows as it fills)")
    .option("--grow", "let it grow as it fills, from --size on")
    .addOption(new Option("--replicas <n>", "number of hosts with a copy (default: 2)").choices(["1", "2"]))
    .option("--host <host>", "host for the volume and its users (default: chosen automatically)")
    .addOption(backupIntervalOption())
    .action(async (name: string, options: CreateOptions) => {
      const { grow, host, backupEvery: hours } = options;
      const size = options.size === undefined ? undefined : requireSize(options.size);
      const body = {
        name,
        size,
        grow,
        host,
        backup_interval_h: hours,
        replicas: options.replicas === "1" ? 1 : 2,
      } as const;
      const job = await runJob(await targetOf(options), nativeRequest("POST /volumes", { body }));
      print(options, job, () => escapeControls(`created volume ${name}`));
    });

  clientCommand(volumes, "grow", "enlarge a volume")
    .argument("<volume>", VOLUME_HELP)
    .argument("<size>", "new total size, such as 20G")
    .action(async (volume: string, size: string, options: ConnectionOptions) => {
      const request = nativeRequest("POST /volumes/:volume/grow", {
        volume,
        body: { size: requireSize(size) },
      });
      const job = await runJob(await targetOf(options), request);
      print(options, job, () => escapeControls(`volume ${volume} grows to ${size}`));
    });

  clientCommand(volumes, "move", "move a volume to another host, with its users and their other volumes")
    .argument("<volume>", VOLUME_HELP)
    .option("--to <host>", "destination host (default: its replica's)")
    .option("--force", "if its host is lost, use a replica that is behind, and lose the missing writes")
    .action(async (volume: string, options: ForceOptions & { readonly to?: string }) => {
      const [target, body] = [await targetOf(options), { to: options.to, even_if_behind: options.force }];
      const request = nativeRequest("POST /volumes/:volume/move", { volume, body });
      await reviewLosses(target, options, { ...request, ...(options.force && { warns: true }) });
      const job = await runJob(target, request);
      const lines = [...job.log.map(({ text }) => text), `moved volume ${volume}`];
      print(options, job, () => lines.map(escapeControls).join("\n"));
    });

  clientCommand(volumes, "delete", "take a final backup of a named volume that nothing mounts, and delete it")
    .argument("<name>")
    .option("--force", "accept the loss of its files")
    .option("--no-backup", "skip the final backup; the files since the last backup are lost permanently")
    .action(async (volume: string, { backup, ...options }: ForceOptions & { readonly backup: boolean }) => {
      const [target, request] = [
        await targetOf(options),
        nativeRequest("DELETE /volumes/:volume", { volume, query: backup ? {} : { backup } }),
      ];
      const isAccepted = await reviewLosses(target, options, { ...request, force: options.force });
      const job = await runJob(target, forcedIf(isAccepted, request));
      print(options, job, () => escapeControls(`deleted volume ${volume}`));
    });

  transferCommands(volumes);
  volumeBackupCommands(volumes);
}

const sizeOf = (mib: number | null): string => (mib === null ? "-" : bytes(mib * 2 ** 20));

function volumesTable(volumes: readonly VolumeSummary[]): string {
  if (volumes.length === 0) return "no volumes; list one under `volumes` in a manifest";
  const rows = volumes.map((one) => [
    one.name,
    sizeOf(one.size_mb),
    sizeOf(one.used_mb),
    one.host ?? "-",
    one.replica_host ?? "-",
    volumeStateWord(one),
    one.users.join(", ") || "-",
  ]);
  const notes = volumes.flatMap(({ name, reason, problem }) =>
    [reason, problem].flatMap((text) => (text === null ? [] : escapeControls(`${name}: ${text}`))),
  );
  const head = ["VOLUME", "SIZE", "USED", "HOST", "REPLICA", "STATE", "USERS"];
  return [table(head, rows), ...(notes.length > 0 ? ["", ...notes] : [])].join("\n");
}

function volumeTable(one: VolumeDetail): string {
  const { backup_interval_h: hours } = one;
  const ifSet = (label: string, text: string | null) => (text ? [[label, text]] : []);
  return keyValueTable([
    ["volume", one.name],
    ["state", `${volumeStateWord(one)}${one.reason === null ? "" : `: ${one.reason}`}`],
    ...ifSet("problem", one.problem),
    ["size", `${sizeOf(one.size_mb)}${one.grow ? ", grows as it fills" : ""}`],
    ["used", sizeOf(one.used_mb)],
    ["host", one.host ?? "-"],
    ["replica", one.replica_host ?? "-"],
    ...ifSet("moving to", one.moving_to),
    ...ifSet("backups", hours === null ? null : hours === 0 ? "none" : `every ${hours} h`),
    ["users", one.users.join(", ") || "-"],
    ...ifSet("mounted in", one.mounts.map((mount) => describeMount(mount.instance, mount)).join(", ")),
    ...ifSet("moves with", one.moves_with.join(", ")),
  ]);
}
