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
  readonly anew?: true;
}

export function diskCommands(instances: Command): void {
  clientCommand(instances, "allow", "let new instances have a disk template")
    .addArgument(new Argument("<template>").choices(DISK_TEMPLATE_NAMES))
    .action(async (template: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const all = [...new Set([...(await allowedTemplates(target)), template])];
      const job = await runGanetiJob(target, "PUT", "/2/modify", { ipolicy: { "disk-templates": all } });
      print(
        options,
        job,
        () => `new instances may have the disk templates ${escapeControls(all.join(", "))}`,
      );
    });

  clientCommand(instances, "replica", "wait until the replica of an instance is up to date, or replace it")
    .argument("<instance>", INSTANCE_HELP)
    .addOption(new Option("--to <host>", "make it on that host instead").conflicts(["elsewhere", "anew"]))
    .addOption(new Option("--elsewhere", "make it on the host with most room instead").conflicts("anew"))
    .option("--anew", "make it anew where it is")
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
      `the cluster does not allow the disk template ${template} yet: muster instances allow ${template}`,
    );
}

async function allowedTemplates(target: Target): Promise<readonly string[]> {
  return (await callGaneti(target, "GET", "/2/info", parserOf(GanetiInfo))).enabled_disk_templates;
}

function bodyOf({ to, elsewhere, anew: recreate }: ReplaceOptions): object {
  if (to !== undefined) return { mode: "replace_new_secondary", remote_node: to };
  return { mode: elsewhere ? "replace_new_secondary" : recreate ? "replace_on_secondary" : "replace_auto" };
}
