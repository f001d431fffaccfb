import type { Command } from "commander";

import { callApi } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { bytes, formatTime, table } from "#agent/cli/output/format-table.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import type { RetainedFileList } from "#shared/contract/workloads.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

export function retainedFilesCommand(instances: Command): void {
  clientCommand(instances, "retained", "list the files that hosts keep for a day after removing them")
    .argument("[name]", "name of an instance, which may have been deleted (default: all)")
    .action(async (instance: string | undefined, options: ConnectionOptions) => {
      const listed = await callApi(await targetOf(options), "GET /retained-files", { query: { instance } });
      print(options, listed, () => retainedTable(listed));
    });
}

/** Runs `instances restore --retained`. */
export async function restoreRetainedFiles(
  instance: string,
  body: { readonly id: string; readonly disk: string | undefined },
  options: ForceOptions,
): Promise<void> {
  const target = await targetOf(options);
  const request = nativeRequest("POST /instances/:instance/restore-retained", { instance, body });
  await reviewLosses(target, options, { ...request, force: options.force, promptsInDoubt: true });
  const job = await runJob(target, request);
  const lines = [
    `restored ${instance} from the retained copy ${body.id}`,
    ...job.log.map(({ text }) => text),
  ];
  print(options, job, () => lines.map(escapeControls).join("\n"));
}

function retainedTable({ files, not_reached: unreached }: RetainedFileList): string {
  const rows = files.map(({ id, instance, at_ms, disks_mib, has_directory, host }) => [
    id,
    instance,
    formatTime(at_ms),
    [
      ...disks_mib.map((mib) => `disk (${bytes(mib * 2 ** 20)})`),
      ...(has_directory ? ["directory"] : []),
    ].join(", "),
    host,
  ]);
  return [
    rows.length === 0 ? "no retained files" : table(["ID", "INSTANCE", "TIME", "CONTENT", "HOST"], rows),
    ...unreached.map((host) => escapeControls(`warning: ${host} did not list its retained files`)),
  ].join("\n");
}
