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
  withConnection(
    instances.command("restart").alias("reboot").description("end an instance, and start it anew at once"),
  )
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      const path = `${instancePath(instance)}/reboot`;
      const job = await runRiskyGanetiJob(await targetOf(options), options, "POST", path);
      const lines = [`the instance ${instance} is started anew`, ...job.log.map(({ text }) => text)];
      print(options, job, () => lines.map(escapeControls).join("\n"));
    });

  clientCommand(instances, "grow", "make a disk of an instance larger")
    .argument("<instance>", INSTANCE_HELP)
    .argument("<size>", "what it is to have then, such as 20G")
    .option("--disk <n>", "which one, from 0", wholeNumber(0, 63), 0)
    .action(
      async (instance: string, size: string, options: ConnectionOptions & { readonly disk: number }) => {
        const path = `${instancePath(instance)}/disk/${options.disk}/grow`;
        const job = await runGanetiJob(await targetOf(options), "POST", path, {
          amount: size,
          absolute: true,
        });
        print(options, job, () => escapeControls(`the disk ${options.disk} of ${instance} has ${size}`));
      },
    );

  clientCommand(instances, "export", "keep a copy of an instance and its disks; it is stopped meanwhile")
    .argument("<instance>", INSTANCE_HELP)
    .requiredOption("--to <host>", "in whose exports_path")
    .action(async (instance: string, options: ConnectionOptions & { readonly to: string }) => {
      const body = { mode: "local", destination: options.to, shutdown: true };
      const path = `${instancePath(instance)}/export`;
      const job = await runRiskyGanetiJob(await targetOf(options), options, "PUT", path, body);
      print(options, job, () => escapeControls(`${options.to} has a copy of ${instance}`));
    });
}
