import type { Command } from "commander";

import { CliError, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  parseVcpus,
  clientCommand,
  listOption,
  print,
  readAssignment,
  requireSize,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { runJob, waitForJobSuccess } from "#agent/cli/command/jobs.ts";
import { imageName } from "#agent/cli/images/images.ts";
import type { AppliedManifest } from "#shared/contract/manifest.ts";
import { forcedIf, nativeRequest, type BodyOf, type NativeRequest } from "#shared/contract/native-request.ts";
import type { InstanceDetail } from "#shared/contract/workloads.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { backupIntervalOption } from "./instance-backups.ts";
import { fetchInstance, INSTANCE_HELP } from "./instances-client.ts";

type Assignments = Readonly<Record<string, string>>;

interface ModifyOptions extends ConnectionOptions {
  readonly memory?: string;
  readonly vcpus?: number;
  readonly env?: Assignments;
  readonly param?: Assignments;
  readonly hvparam?: Assignments;
  readonly backupEvery?: number;
  readonly unset?: readonly string[];
}

export function instanceChangeCommands(instances: Command): void {
  clientCommand(
    instances,
    "modify",
    "change an instance; it restarts if it would not see the change otherwise",
  )
    .argument("<instance>", INSTANCE_HELP)
    .option("--memory <size>", "memory limit, such as 512M")
    .option("--vcpus <n>", "CPUs to reserve, and the limit, such as 2 or 0.25", parseVcpus)
    .option("--env <name=value>", "set an environment variable; repeatable", readAssignment)
    .option("--param <name=value>", "set a parameter; repeatable", readAssignment)
    .option("--hvparam <name=value>", "set a hypervisor parameter of a VM; repeatable", readAssignment)
    .addOption(backupIntervalOption())
    .addOption(listOption("--unset <names>", "remove variables, parameters or hypervisor parameters"))
    .action(async (text: string, options: ModifyOptions) => {
      const target = await targetOf(options);
      const instance = await fetchInstance(target, text);
      const applied = await patchAsManifest(
        target,
        options,
        nativeRequest("PATCH /instances/:instance", {
          instance: instance.uuid,
          body: changesOf(instance, options),
        }),
      );
      const outcome = applied.job === null ? "nothing to change" : `changed instance ${instance.name}`;
      print(options, applied, () => escapeControls(outcome));
    });

  clientCommand(instances, "reinstall", "replace an instance's first disk with a fresh copy of an image")
    .argument("<instance>", INSTANCE_HELP)
    .option("--image <name>", "another image than the current one", imageName)
    .option("--force", "confirm the operation without a prompt")
    .action(
      async (
        text: string,
        options: ConnectionOptions & { readonly image?: string; readonly force?: true },
      ) => {
        const target = await targetOf(options);
        const { uuid, name } = await fetchInstance(target, text);
        const request = nativeRequest("POST /instances/:instance/reinstall", {
          instance: uuid,
          body: { image: options.image },
        });
        const force = options.force ?? options.yes;
        if (!(await reviewLosses(target, options, { ...request, force, promptsInDoubt: true })))
          throw new CliError(
            `this would erase the first disk and the files of ${name}; use --force to confirm`,
          );
        const job = await runJob(target, forcedIf(true, request));
        print(options, job, () => `reinstalled instance ${escapeControls(name)}`);
      },
    );

  clientCommand(instances, "rename", "rename a stopped instance")
    .argument("<instance>", INSTANCE_HELP)
    .argument("<name>", "the new name")
    .action(async (text: string, name: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const { uuid } = await fetchInstance(target, text);
      const job = await runJob(
        target,
        nativeRequest("POST /instances/:instance/rename", { instance: uuid, body: { name } }),
      );
      print(options, job, () => escapeControls(`renamed instance ${text} to ${name}`));
    });

  clientCommand(instances, "import", "create an instance from an export")
    .argument("<name>", "name of the new instance")
    .option("--from <export>", "name of the exported instance (default: the new name)")
    .option("--on <host>", "host to run the instance on (default: the host with the most free capacity)")
    .option("--stopped", "create the instance without starting it")
    .action(
      async (
        name: string,
        options: ConnectionOptions & {
          readonly from?: string;
          readonly on?: string;
          readonly stopped?: true;
        },
      ) => {
        const { from, on, stopped } = options;
        const body = { name, from, host: on, state: stopped ? "down" : "up" } as const;
        const job = await runJob(await targetOf(options), nativeRequest("POST /instance-imports", { body }));
        print(options, job, () => `imported instance ${escapeControls(name)}`);
      },
    );
}

function changesOf(instance: InstanceDetail, options: ModifyOptions): BodyOf<"PATCH /instances/:instance"> {
  const { memory, vcpus, unset = [] } = options;
  const maps = [
    ["env", options.env],
    ["params", options.param],
    ["hvparams", options.hvparam],
  ] as const;
  const unknown = unset.find((name) => !maps.some(([field]) => Object.hasOwn(instance[field], name)));
  if (unknown !== undefined) throw new CliError(`${instance.name} has no variable or parameter ${unknown}`);
  const changed = maps.map(([field, given]) => {
    const kept = Object.entries(instance[field]).filter(([name]) => !unset.includes(name));
    return [field, { ...Object.fromEntries(kept), ...given }] as const;
  });
  const size = memory && requireSize(memory);
  return {
    memory: size,
    min_memory: size,
    vcpus,
    backup_interval_h: options.backupEvery,
    ...Object.fromEntries(changed),
  };
}

/** Changes fields of an instance or a scaling group after a review of the losses, and waits for the job. */
export async function patchAsManifest(
  target: Target,
  options: ForceOptions,
  request: NativeRequest<"PATCH /instances/:instance" | "PATCH /elastic-clusters/:id">,
): Promise<AppliedManifest> {
  const isAccepted = await reviewLosses(target, options, {
    ...request,
    force: options.force,
    promptsInDoubt: true,
  });
  const applied = await sendRequest(target, forcedIf(isAccepted, request));
  if (applied.job !== null) await waitForJobSuccess(target, applied.job);
  return applied;
}
