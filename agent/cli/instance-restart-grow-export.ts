import type { Command } from "commander";

import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import {
  withConnection,
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
} from "./connection-options.ts";
import { runGanetiJob, runRiskyGanetiJob, INSTANCE_HELP, instancePath } from "./ganeti-client.ts";

export function instanceMaintenanceCommands(instances: Command): void {
  withConnection(instances.command("restart").alias("reboot").description("restart an instance"))
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      const path = `${instancePath(instance)}/reboot`;
      const job = await runRiskyGanetiJob(await targetOf(options), options, "POST", path);
      const lines = [`restarted instance ${instance}`, ...job.log.map(({ text }) => text)];
      print(options, job, () => lines.map(escapeControls).join("\n"));
    });

  clientCommand(instances, "grow", "enlarge a disk of an instance")
    .argument("<instance>", INSTANCE_HELP)
    .argument("<size>", "new total size of the disk, such as 20G")
    .option("--disk <n>", "disk index, starting at 0", wholeNumber(0, 63), 0)
    .action(
      async (instance: string, size: string, options: ConnectionOptions & { readonly disk: number }) => {
        const path = `${instancePath(instance)}/disk/${options.disk}/grow`;
        const job = await runGanetiJob(await targetOf(options), "POST", path, {
          amount: size,
          absolute: true,
        });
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
      const body = { mode: "local", destination: options.to, shutdown: true };
      const path = `${instancePath(instance)}/export`;
      const job = await runRiskyGanetiJob(await targetOf(options), options, "PUT", path, body);
      print(options, job, () => escapeControls(`exported ${instance} to ${options.to}`));
    });
}
