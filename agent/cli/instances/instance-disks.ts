import { Argument, Option, type Command } from "commander";

import { CliError, type Target } from "#agent/cli/client/api-client.ts";
import { changeCluster, readCluster } from "#agent/cli/client/cluster-admin-client.ts";
import { callGaneti } from "#agent/cli/client/ganeti-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { waitForJobSuccess } from "#agent/cli/command/jobs.ts";
import { DISK_TEMPLATE_NAMES } from "#shared/contract/instances.ts";
import type { ClusterPatch } from "#shared/contract/native-api.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { fetchInstance, INSTANCE_HELP, runRiskyOperation } from "./instances-client.ts";

type DiskTemplates = NonNullable<NonNullable<ClusterPatch["settings"]>["disk_templates"]>;

interface ReplaceOptions {
  readonly to?: string;
  readonly elsewhere?: true;
  readonly resync?: true;
}

const jobIdIn = (body: unknown): number | null => (typeof body === "number" ? body : null);

export function diskCommands(instances: Command): void {
  clientCommand(instances, "allow", "allow new instances to use a disk template")
    .addArgument(new Argument("<template>").choices(DISK_TEMPLATE_NAMES))
    .action(async (template: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const all = [...new Set([...(await allowedTemplates(target)), template])] as DiskTemplates;
      // With `--json`, this command prints a job, which only the Ganeti API makes of the change.
      const change = { ipolicy: { "disk-templates": all } };
      const job = options.json
        ? await waitForJobSuccess(target, await callGaneti(target, "PUT", "/2/modify", jobIdIn, change))
        : await changeCluster(target, { disk_templates: all });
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
      const mode = options.resync ? "resync" : options.elsewhere ? "move" : undefined;
      const request = nativeRequest("POST /instances/:instance/replica", {
        instance,
        body: { mode, to: options.to },
      });
      const job = await runRiskyOperation(target, options, request);
      const { replica } = await fetchInstance(target, instance);
      print(
        options,
        job,
        () =>
          `the replica of ${escapeControls(instance)} is on ${escapeControls(replica?.host ?? "")}, and up to date`,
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
  return (await readCluster(target)).settings.disk_templates;
}
