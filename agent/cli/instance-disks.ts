import { Argument, Option, type Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { DISK_TEMPLATE_NAMES, GanetiInfo } from "#shared/contract/instances.ts";
import { visible } from "#shared/lib/visible.ts";

import { NoAnswer, type Target } from "./client.ts";
import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { ask, asInstance, finish, finishRisky, INSTANCE, pathOf } from "./instance-calls.ts";

interface Replacing {
  readonly to?: string;
  readonly elsewhere?: true;
  readonly anew?: true;
}

/** Registers `muster instances allow` and `replica`, which manage disk templates and disk replicas. */
export function diskCommands(instances: Command): void {
  connecting(instances.command("allow").description("let new instances have a disk template"))
    .addArgument(new Argument("<template>").choices(DISK_TEMPLATE_NAMES))
    .action(async (template: string, options: Connection) => {
      const target = await targetOf(options);
      const all = [...new Set([...(await allowed(target)), template])];
      const job = await finish(target, "PUT", "/2/modify", { ipolicy: { "disk-templates": all } });
      print(options, job, () => `new instances may have the disk templates ${visible(all.join(", "))}`);
    });

  connecting(
    instances
      .command("replica")
      .description("wait until the replica of an instance is up to date, or replace it"),
  )
    .argument("<instance>", INSTANCE)
    .addOption(new Option("--to <host>", "make it on that host instead").conflicts(["elsewhere", "anew"]))
    .addOption(new Option("--elsewhere", "make it on the host with most room instead").conflicts("anew"))
    .option("--anew", "make it anew where it is")
    .action(async (instance: string, options: Connection & Replacing) => {
      const target = await targetOf(options);
      const job = await finishRisky(
        target,
        options,
        "POST",
        `${pathOf(instance)}/replace-disks`,
        bodyOf(options),
      );
      const { snodes = [] } = await ask(target, "GET", pathOf(instance), asInstance);
      print(
        options,
        job,
        () => `the replica of ${visible(instance)} is on ${visible(snodes.join())}, and up to date`,
      );
    });
}

/** Rejects, naming the command that fixes it, if the cluster does not allow the disk template. */
export async function demandAllowed(target: Target, template: string): Promise<void> {
  if (!(await allowed(target)).includes(template))
    throw new NoAnswer(
      `the cluster does not allow the disk template ${template} yet: muster instances allow ${template}`,
    );
}

async function allowed(target: Target): Promise<readonly string[]> {
  return (await ask(target, "GET", "/2/info", (body) => checked(GanetiInfo, body))).enabled_disk_templates;
}

function bodyOf({ to, elsewhere, anew }: Replacing): object {
  if (to !== undefined) return { mode: "replace_new_secondary", remote_node: to };
  return { mode: elsewhere ? "replace_new_secondary" : anew ? "replace_on_secondary" : "replace_auto" };
}
