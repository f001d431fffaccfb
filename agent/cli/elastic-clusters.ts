import type { Command } from "commander";

import type { Policies, PolicyOptions } from "#shared/contract/scaling-group-policies.ts";
import { ScalingGroupDetail, ScalingGroupJob, ScalingGroupList } from "#shared/contract/scaling-groups.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { isRecord } from "#shared/lib/json.ts";

import { call, callAndParse, CliError, parserOf, responseError, type Target } from "./api-client.ts";
import {
  listOption,
  print,
  readAssignment,
  requireSize,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { NoWaitExit, waitForJobSuccess } from "./jobs.ts";
import { forcedIf, reviewLosses, type ForceOptions } from "./confirm-data-loss.ts";
import { patchAsManifest } from "./instance-changes.ts";
import { policiesFromFlags, withPolicyOptions } from "./scaling-group-policies.ts";
import { keyValueTable, table } from "./format-table.ts";

const PATH = "/muster/v1/elastic-clusters";
const GROUP_HELP = "scaling group name or ID";
const size = wholeNumber(0, 1000);
const pathOf = (group: string): string => `${PATH}/${encodeURIComponent(group)}`;

interface CreateOptions extends TemplateOptions, PolicyOptions {
  readonly size: number;
  readonly min?: number;
  readonly max?: number;
}

interface TemplateOptions {
  readonly image?: string;
  readonly memory?: string;
  readonly vcpus?: number;
  readonly env?: Readonly<Record<string, string>>;
}

interface UpdateOptions extends TemplateOptions, PolicyOptions {
  readonly unset?: readonly string[];
  readonly force?: true;
}

const IMAGE_HELP = "image that the instances run; see `muster images`";
const FORCE_HELP = "accept that the instances' disks are replaced with empty ones";

function withGroupOptions(command: Command): Command {
  return withPolicyOptions(command)
    .option("--memory <size>", "memory per instance, such as 512M")
    .option("--vcpus <n>", "vCPUs per instance", wholeNumber(1, 4096))
    .option("--env <name=value>", "environment variable; repeatable", readAssignment);
}

/** Registers `muster scaling-groups` and its subcommands. Other policies are set by a manifest, receivers by the OpenStack CLI. */
export function elasticCommands(program: Command): void {
  const elastic = program.command("scaling-groups").description("manage groups of identical instances");

  defaultCommand(elastic, "list", "list the scaling groups").action(async (options: ConnectionOptions) => {
    const target = await targetOf(options);
    if (options.json) return print(options, await readSenlin(target, "clusters", "/clusters"), () => "");
    const { elastic_clusters: groups } = await callAndParse(target, "GET", PATH, parserOf(ScalingGroupList));
    const rows = groups.map((one) => [
      one.name,
      one.status.toUpperCase(),
      String(one.running_count),
      String(one.size),
      one.reason,
    ]);
    print(options, groups, () =>
      rows.length === 0
        ? "no scaling groups; create one with `muster scaling-groups create NAME --image IMAGE`"
        : table(["GROUP", "STATUS", "RUNNING", "DESIRED", "REASON"], rows),
    );
  });

  clientCommand(elastic, "show", "show a scaling group and its instances")
    .argument("<group>", GROUP_HELP)
    .action(async (group: string, options: ConnectionOptions) =>
      show(await targetOf(options), group, options),
    );

  withGroupOptions(
    clientCommand(elastic, "create", "create a scaling group and an instance profile of the same name"),
  )
    .argument("<name>")
    .requiredOption("--image <name>", IMAGE_HELP)
    .option("--size <n>", "number of instances", size, 1)
    .option("--min <n>", "minimum number of instances", size)
    .option("--max <n>", "maximum number of instances", size)
    .action(async (name: string, options: ConnectionOptions & CreateOptions) => {
      const { image, size: count, memory, vcpus, env, min, max } = options;
      const target = await targetOf(options);
      const policies = policiesFromFlags({}, options);
      const hasPolicies = Object.keys(policies).length > 0;
      const body = { name, image, size: count, memory: memory && requireSize(memory), vcpus, env, min, max };
      const id = await run(hasPolicies ? { ...target, waitsForJobs: true } : target, "POST", PATH, body);
      if (hasPolicies) await patchAsManifest(target, { ...options, yes: true }, pathOf(id), { policies });
      await show(target, id, options);
    });

  withGroupOptions(
    clientCommand(elastic, "update", "roll out a change batch by batch, and undo it if it fails"),
  )
    .argument("<group>", GROUP_HELP)
    .option("--image <name>", IMAGE_HELP)
    .addOption(listOption("--unset <names>", "environment variables to remove"))
    .option("--force", FORCE_HELP)
    .action(async (text: string, options: ConnectionOptions & UpdateOptions) => {
      const { image, memory, vcpus, unset = [] } = options;
      const target = await targetOf(options);
      const { id, spec } = await fetchGroup(target, text);
      const kept = Object.entries(spec["env"] ?? {}).filter(([name]) => !unset.includes(name));
      await patchAsManifest(target, options, pathOf(id), {
        image,
        memory: memory && requireSize(memory),
        vcpus,
        env: (options.env ?? options.unset) && { ...Object.fromEntries(kept), ...options.env },
        policies: policiesFromFlags(spec["policies"] as Policies, options),
      });
      await show(target, id, options);
    });

  clientCommand(elastic, "rollback", "undo the last update, or an unfinished one")
    .argument("<group>", GROUP_HELP)
    .option("--force", FORCE_HELP)
    .action((group: string, options: ConnectionOptions) =>
      runAction(`${pathOf(group)}/rollback`, {}, options, { promptsInDoubt: true }),
    );

  clientCommand(elastic, "resize", "change the number of instances in a scaling group")
    .argument("<group>", GROUP_HELP)
    .argument("<size>", "desired number of instances", size)
    .action((group: string, count: number, options: ConnectionOptions) =>
      runAction(`${pathOf(group)}/resize`, { size: count }, options),
    );

  clientCommand(elastic, "recover", "replace failed instances and create missing ones")
    .argument("<group>", GROUP_HELP)
    .action((group: string, options: ConnectionOptions) =>
      runAction(`${pathOf(group)}/recover`, {}, options),
    );

  clientCommand(elastic, "delete", "delete a scaling group with all its instances and their disks")
    .argument("<group>", GROUP_HELP)
    .option("--force", "confirm the operation without a prompt")
    .action(async (text: string, options: ForceOptions) => {
      const target = await targetOf(options);
      const { id, name, instance_count: count } = await fetchGroup(target, text);
      const review = { method: "DELETE", path: pathOf(id), force: options.force ?? options.yes } as const;
      if (!(await reviewLosses(target, options, review)))
        throw new CliError(
          `this would delete scaling group ${name} with its ${count} instances and their disks; use --force to confirm`,
        );
      await run(target, "DELETE", pathOf(id));
      print(options, { deleted: name }, () => `deleted scaling group ${escapeControls(name)}`);
    });
}

/** Runs a job on a scaling group, and returns the group's ID. */
async function run(target: Target, method: "POST" | "DELETE", path: string, body?: object): Promise<string> {
  const { job, id, action } = await callAndParse(target, method, path, parserOf(ScalingGroupJob), body);
  if (target.waitsForJobs === false)
    throw new NoWaitExit(
      { action, job },
      "request submitted; run `muster scaling-groups` to check its progress",
    );
  await waitForJobSuccess(target, job);
  return id;
}

async function runAction(
  path: string,
  body: object,
  options: ForceOptions,
  { promptsInDoubt = false } = {},
): Promise<void> {
  const target = await targetOf(options);
  const isAccepted = await reviewLosses(target, options, {
    method: "POST",
    path,
    body,
    force: options.force,
    promptsInDoubt,
  });
  await show(target, await run(target, "POST", forcedIf(isAccepted, path), body), options);
}

async function show(target: Target, text: string, options: ConnectionOptions): Promise<void> {
  const group = await fetchGroup(target, text);
  const { id, name, status, reason, instances, min, max, addresses } = group;
  if (options.json) {
    const nodes = await readSenlin(target, "nodes", `/nodes?cluster_id=${id}`);
    return print(options, { ...(await readSenlin(target, "cluster", `/clusters/${id}`)), nodes }, () => "");
  }
  const head = keyValueTable([
    ["scaling group", name],
    ["status", `${status.toUpperCase()}: ${reason}`],
    [
      "instances",
      `${group.running_count} of ${group.size} running; at least ${min}${max === null ? "" : `, at most ${max}`}`,
    ],
    ...(addresses.length === 0 ? [] : [["load balancers", formatNameList(addresses)]]),
  ]);
  const rows = instances.map((one) => [
    one.name,
    one.status.toUpperCase(),
    ...[one.instance, one.image, one.host, one.address].map((cell) => cell ?? "-"),
    one.reason,
  ]);
  print(options, group, () =>
    rows.length === 0
      ? head
      : `${head}\n\n${table(["NAME", "STATUS", "INSTANCE", "IMAGE", "HOST", "ADDRESS", "REASON"], rows)}`,
  );
}

function fetchGroup(target: Target, text: string): Promise<ScalingGroupDetail> {
  return callAndParse(target, "GET", pathOf(text), parserOf(ScalingGroupDetail));
}

/** With `--json`, these commands print the Senlin API's objects, on which users' scripts rely. */
async function readSenlin(target: Target, field: string, below: string): Promise<object> {
  const path = `/clustering/v1${below}`;
  const response = await call(target, "GET", path, undefined, {
    headers: { "openstack-api-version": "clustering 1.14" },
  });
  if (response.status === 200 && isRecord(response.json)) return response.json[field] as object;
  throw responseError(target, "GET", path, response);
}
