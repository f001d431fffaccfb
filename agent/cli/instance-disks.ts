import { Argument, Option, type Command } from "commander";

import { DISK_TEMPLATE_NAMES, GanetiInfo } from "#shared/contract/instances.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { CliError, parserOf, type Target } from "./api-client.ts";
import { print, targetOf, type ConnectionOptions, clientCommand } from "./connection-options.ts";
import {
  callGaneti,
  fetchInstance,
  runGanetiJob,
  runRiskyGanetiJob,
  INSTANCE_HELP,
  instancePath,
} from "./ganeti-client.ts";

interface ReplaceOptions {
  readonly to?: string;
  readonly elsewhere?: true;
  readonly resync?: true;
}

export function diskCommands(instances: Command): void {
  clientCommand(instances, "allow", "allow new instances to use a disk template")
    .addArgument(new Argument("<template>").choices(DISK_TEMPLATE_NAMES))
    .action(async (template: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const all = [...new Set([...(await allowedTemplates(target)), template])];
      const job = await runGanetiJob(target, "PUT", "/2/modify", { ipolicy: { "disk-templates": all } });
      print(
        options,
        job,
        () => `disk templates allowed for new instances: ${escapeControls(all.join(", "))}`,
      );
    });

  clientCommand(
    instances,
    "replica",
    "wait until an instance's disk replica is up to date, or replace the replica",
  )
    .argument("<instance>", INSTANCE_HELP)
    .addOption(
      new Option("--to <host>", "rebuild the replica on the given host").conflicts(["elsewhere", "resync"]),
    )
    .addOption(
      new Option(
        "--elsewhere",
        "rebuild the replica on another host, the one with the most free capacity",
      ).conflicts("resync"),
    )
    .option("--resync", "resync the replica from scratch on its current host")
    .action(async (instance: string, options: ConnectionOptions & ReplaceOptions) => {
      const target = await targetOf(options);
      const path = `${instancePath(instance)}/replace-disks`;
      const job = await runRiskyGanetiJob(target, options, "POST", path, bodyOf(options));
      const { snodes = [] } = await fetchInstance(target, instance);
      print(
        options,
        job,
        () =>
          `the replica of ${escapeControls(instance)} is on ${escapeControls(snodes.join())}, and up to date`,
      );
    });
}

export async function requireAllowedTemplate(target: Target, template: string): Promise<void> {
  if (!(await allowedTemplates(target)).includes(template))
    throw new CliError(
      `the cluster does not allow the disk template ${template} yet; run \`muster instances allow ${template}\``,
    );
}

async function allowedTemplates(target: Target): Promise<readonly string[]> {
  return (await callGaneti(target, "GET", "/2/info", parserOf(GanetiInfo))).enabled_disk_templates;
}

function bodyOf({ to, elsewhere, resync }: ReplaceOptions): object {
  if (to !== undefined) return { mode: "replace_new_secondary", remote_node: to };
  return { mode: elsewhere ? "replace_new_secondary" : resync ? "replace_on_secondary" : "replace_auto" };
}
