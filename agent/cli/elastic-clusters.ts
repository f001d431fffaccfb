import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { validOrNull } from "#shared/contract/schema-validation.ts";
import * as Senlin from "#shared/contract/ganeti-senlin-responses.ts";
import { parseSizeMib } from "#shared/lib/parse-size.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import {
  call,
  CliError,
  responseError,
  parserOf,
  type ApiResponse,
  type Method,
  type Target,
} from "./api-client.ts";
import {
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { NoWaitExit } from "./jobs.ts";
import { withProgress } from "./progress-line.ts";
import { reviewLosses } from "./confirm-data-loss.ts";
import { keyValueTable, table } from "./format-table.ts";

const HEADERS = { "openstack-api-version": "clustering 1.14" };
const PATH = "/clustering/v1";
const POLL_INTERVAL_MS = 300;
const CLUSTER_HELP = "scaling group name or ID";
const size = wholeNumber(0, 1000);
const pathOf = (cluster: string): string => `/clusters/${encodeURIComponent(cluster)}`;

interface CreateOptions {
  readonly image: string;
  readonly size: number;
  readonly memory?: string;
  readonly vcpus?: number;
  readonly min?: number;
  readonly max?: number;
}

/** Registers `muster scaling-groups` and its subcommands. Policies and receivers are managed with the OpenStack CLI. */
export function elasticCommands(program: Command): void {
  const elastic = program.command("scaling-groups").description("manage groups of identical instances");

  defaultCommand(elastic, "list", "list the scaling groups").action(async (options: ConnectionOptions) => {
    const { clusters } = await read(await targetOf(options), "/clusters", parserOf(Senlin.ElasticClusters));
    const rows = clusters.map((one) => [
      one.name,
      one.status,
      String(one.nodes.length),
      String(one.desired_capacity),
      one.status_reason,
    ]);
    print(options, clusters, () =>
      rows.length === 0
        ? "no scaling groups; create one with `muster scaling-groups create NAME --image IMAGE`"
        : table(["GROUP", "STATUS", "INSTANCES", "DESIRED", "REASON"], rows),
    );
  });

  clientCommand(elastic, "show", "show a scaling group and its instances")
    .argument("<group>", CLUSTER_HELP)
    .action(async (cluster: string, options: ConnectionOptions) =>
      show(await targetOf(options), cluster, options),
    );

  clientCommand(elastic, "create", "create a scaling group and an instance profile of the same name")
    .argument("<name>")
    .requiredOption("--image <name>", "image that the instances run, from the hosts' `images` setting")
    .option("--size <n>", "number of instances", size, 1)
    .option("--memory <size>", "memory per instance, such as 512M")
    .option("--vcpus <n>", "vCPUs per instance", wholeNumber(1, 4096))
    .option("--min <n>", "minimum number of instances", size)
    .option("--max <n>", "maximum number of instances", size)
    .action(async (name: string, options: ConnectionOptions & CreateOptions) => {
      const target = await targetOf(options);
      await show(target, await create(target, name, options), options);
    });

  clientCommand(elastic, "resize", "change the number of instances in a scaling group")
    .argument("<group>", CLUSTER_HELP)
    .argument("<size>", "desired number of instances", size)
    .action((cluster: string, number: number, options: ConnectionOptions) =>
      runAction(cluster, { resize: { adjustment_type: "EXACT_CAPACITY", number } }, options),
    );

  clientCommand(elastic, "recover", "replace failed instances and create missing ones")
    .argument("<group>", CLUSTER_HELP)
    .action((cluster: string, options: ConnectionOptions) =>
      runAction(cluster, { recover: { check_capacity: true } }, options),
    );

  clientCommand(elastic, "delete", "delete a scaling group with all its instances and their disks")
    .argument("<group>", CLUSTER_HELP)
    .option("--force", "confirm the operation without a prompt")
    .action(async (text: string, options: ConnectionOptions & { readonly force?: true }) => {
      const target = await targetOf(options);
      const { id, name, nodes } = await fetchCluster(target, text);
      const review = {
        method: "DELETE",
        path: `${PATH}${pathOf(id)}`,
        headers: HEADERS,
        force: options.force ?? options.yes,
      } as const;
      if (!(await reviewLosses(target, options, review)))
        throw new CliError(
          `this would delete scaling group ${name} with its ${nodes.length} instances and their disks; use --force to confirm`,
        );
      await waitForAction(target, await callSenlin(target, "DELETE", pathOf(id)));
      print(options, { deleted: name }, () => `deleted scaling group ${escapeControls(name)}`);
    });
}

/** Creates a profile and an elastic cluster, and returns the cluster's id. */
async function create(target: Target, name: string, options: CreateOptions): Promise<string> {
  const memory = options.memory === undefined ? undefined : parseSizeMib(options.memory);
  if (memory === null)
    throw new CliError(`'${options.memory}' is not a valid size; use a value such as 512M or 2G`);
  // The Senlin API accepts duplicate cluster names, after which neither cluster can be addressed by name.
  const { clusters } = await read(target, "/clusters", parserOf(Senlin.ElasticClusters));
  if (clusters.some((one) => one.name === name)) throw new CliError(`scaling group ${name} already exists`);
  const spec = {
    type: "muster.instance",
    version: "1.0",
    properties: { system: options.image, memory, vcpus: options.vcpus },
  };
  const created = await callSenlin(target, "POST", "/profiles", { profile: { name, spec } });
  const profile = validOrNull(Senlin.CreatedProfile, created.json)?.profile.id ?? "";
  const cluster = {
    name,
    profile_id: profile,
    desired_capacity: options.size,
    min_size: options.min,
    max_size: options.max,
  };
  const response = await callSenlin(target, "POST", "/clusters", { cluster }).catch(
    async (error: unknown) => {
      await call(target, "DELETE", `${PATH}/profiles/${profile}`);
      throw error;
    },
  );
  await waitForAction(target, response);
  return validOrNull(Senlin.ElasticClusterResponse, response.json)?.cluster.id ?? name;
}

async function runAction(cluster: string, action: object, options: ConnectionOptions): Promise<void> {
  const target = await targetOf(options);
  const path = `${pathOf(cluster)}/actions`;
  await reviewLosses(target, options, {
    method: "POST",
    path: `${PATH}${path}`,
    body: action,
    headers: HEADERS,
  });
  await waitForAction(target, await callSenlin(target, "POST", path, action));
  await show(target, cluster, options);
}

async function show(target: Target, text: string, options: ConnectionOptions): Promise<void> {
  const cluster = await fetchCluster(target, text);
  const { nodes } = await read(target, `/nodes?cluster_id=${cluster.id}`, parserOf(Senlin.ElasticNodes));
  const { name, status, status_reason, desired_capacity, min_size: min, max_size: max } = cluster;
  const head = keyValueTable([
    ["scaling group", name],
    ["status", `${status}: ${status_reason}`],
    [
      "instances",
      `${nodes.length} of ${desired_capacity}; at least ${min}${max < 0 ? "" : `, at most ${max}`}`,
    ],
  ]);
  const rows = nodes.map((node) => [node.name, node.status, node.physical_id ?? "-", node.status_reason]);
  print(options, { ...cluster, nodes }, () =>
    rows.length === 0 ? head : `${head}\n\n${table(["NAME", "STATUS", "INSTANCE", "REASON"], rows)}`,
  );
}

async function fetchCluster(target: Target, text: string) {
  return (await read(target, pathOf(text), parserOf(Senlin.ElasticClusterResponse))).cluster;
}

async function waitForAction(target: Target, { location }: ApiResponse): Promise<void> {
  const id = location?.split("/").at(-1) ?? "";
  if (target.waitsForJobs === false)
    throw new NoWaitExit(
      { action: id },
      "request submitted; run `muster scaling-groups` to check its progress",
    );
  await withProgress(async (report) => {
    for (; ; await sleep(POLL_INTERVAL_MS)) {
      const { action } = await read(target, `/actions/${id}`, parserOf(Senlin.ActionResponse));
      if (action.status === "SUCCEEDED") return;
      if (action.status === "FAILED" || action.status === "CANCELLED")
        throw new CliError(action.status_reason);
      report(action.status_reason);
    }
  });
}

async function read<T>(target: Target, path: string, as: (body: unknown) => T | null): Promise<T> {
  const found = as((await callSenlin(target, "GET", path)).json);
  if (found === null)
    throw new CliError(`${target.url}${PATH}${path} returned a response in an unexpected format`);
  return found;
}

async function callSenlin(target: Target, method: Method, path: string, body?: object): Promise<ApiResponse> {
  const response = await call(target, method, `${PATH}${path}`, body, { headers: HEADERS });
  if (response.status < 300) return response;
  const refusal = response.status === 401 ? null : validOrNull(Senlin.SenlinErrorBody, response.json);
  throw refusal === null
    ? responseError(target, method, `${PATH}${path}`, response)
    : new CliError(refusal.error.message);
}
