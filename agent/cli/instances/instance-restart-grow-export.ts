import type { Command } from "commander";

import {
  withConnection,
  print,
  requireSize,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { INSTANCE_HELP, runRiskyOperation } from "./instances-client.ts";

export function instanceMaintenanceCommands(instances: Command): void {
  withConnection(instances.command("restart").description("restart an instance"))
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      const request = nativeRequest("POST /instances/:instance/restart", { instance, body: {} });
      const job = await runRiskyOperation(await targetOf(options), options, request);
      const lines = [...job.log.map(({ text }) => text), `restarted instance ${instance}`];
      print(options, job, () => lines.map(escapeControls).join("\n"));
    });

  clientCommand(instances, "grow", "enlarge a disk of an instance")
    .argument("<instance>", INSTANCE_HELP)
    .argument("<size>", "new total size of the disk, such as 20G")
    .option("--disk <n>", "disk index, starting at 0", wholeNumber(0, 63), 0)
    .action(
      async (instance: string, size: string, options: ConnectionOptions & { readonly disk: number }) => {
        const body = { disk: options.disk, size: requireSize(size) };
        const job = await runJob(
          await targetOf(options),
          nativeRequest("POST /instances/:instance/grow", { instance, body }),
        );
        print(options, job, () => escapeControls(`resized disk ${options.disk} of ${instance} to ${size}`));
      },
    );

  clientCommand(
    instances,
    "export",
    "export an instance and its disks; the instance is stopped during the export",
  )
    .argument("<instance>", INSTANCE_HELP)
    .requiredOption("--to <host>", "host that stores the export in its `exports_path`")
    .action(async (instance: string, options: ConnectionOptions & { readonly to: string }) => {
      const request = nativeRequest("POST /instances/:instance/export", {
        instance,
        body: { to: options.to },
      });
      const job = await runRiskyOperation(await targetOf(options), options, request);
      print(options, job, () => escapeControls(`exported ${instance} to ${options.to}`));
    });
}
