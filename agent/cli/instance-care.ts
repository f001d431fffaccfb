import type { Command } from "commander";

import { visible } from "#shared/lib/visible.ts";

import { connecting, print, targetOf, wholeNumber, type Connection } from "./connection.ts";
import { finish, finishRisky, INSTANCE, pathOf } from "./instance-calls.ts";

/** Registers `muster instances restart`, `grow` and `export`. */
export function instanceCareCommands(instances: Command): void {
  connecting(
    instances.command("restart").alias("reboot").description("end an instance, and start it anew at once"),
  )
    .argument("<instance>", INSTANCE)
    .action(async (instance: string, options: Connection) => {
      const job = await finishRisky(await targetOf(options), options, "POST", `${pathOf(instance)}/reboot`);
      const lines = [`the instance ${instance} is started anew`, ...job.log.map(({ text }) => text)];
      print(options, job, () => lines.map(visible).join("\n"));
    });

  connecting(instances.command("grow").description("make a disk of an instance larger"))
    .argument("<instance>", INSTANCE)
    .argument("<size>", "what it is to have then, such as 20G")
    .option("--disk <n>", "which one, from 0", wholeNumber(0, 63), 0)
    .action(async (instance: string, size: string, options: Connection & { readonly disk: number }) => {
      const path = `${pathOf(instance)}/disk/${options.disk}/grow`;
      const job = await finish(await targetOf(options), "POST", path, { amount: size, absolute: true });
      print(options, job, () => visible(`the disk ${options.disk} of ${instance} has ${size}`));
    });

  connecting(
    instances
      .command("export")
      .description("keep a copy of an instance and its disks; it is stopped meanwhile"),
  )
    .argument("<instance>", INSTANCE)
    .requiredOption("--to <host>", "in whose exports_path")
    .action(async (instance: string, options: Connection & { readonly to: string }) => {
      const body = { mode: "local", destination: options.to, shutdown: true };
      const job = await finishRisky(
        await targetOf(options),
        options,
        "PUT",
        `${pathOf(instance)}/export`,
        body,
      );
      print(options, job, () => visible(`${options.to} has a copy of ${instance}`));
    });
}
