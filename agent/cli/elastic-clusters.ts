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
import { reviewLosses } from "./confirm-data-loss.ts";
import { keyValueTable, table } from "./format-table.ts";

const HEADERS = { "openstack-api-version": "clustering 1.14" };
const PATH = "/clustering/v1";
const POLL_INTERVAL_MS = 300;
const CLUSTER_HELP = "its name or id";
const size = wholeNumber(0, 1000);
const pathOf = (cluster: string): string => `/clusters/${encodeURIComponent(cluster)}`;

interface CreateOptions {
  readonly system: string;
  readonly size: number;
  readonly memory?: string;
  readonly vcpus?: number;
  readonly min?: number;
  readonly max?: number;
}

/** Registers `muster elastic` and its subcommands. Policies and receivers are managed with the OpenStack CLI. */
export function elasticCommands(program: Command): void {
  const elastic = program.command("elastic").description("run as many equal instances as are wanted");

  defaultCommand(elastic, "list", "list the elastic clusters").action(async (options: ConnectionOptions) => {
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
        ? "there is no elastic cluster yet; muster elastic create NAME makes one"
        : table(["CLUSTER", "STATUS", "NODES", "WANTED", "WHY"], rows),
    );
  });

  clientCommand(elastic, "show", "show an elastic cluster with its nodes")
    .argument("<cluster>", CLUSTER_HELP)
    .action(async (cluster: string, options: ConnectionOptions) =>
      show(await targetOf(options), cluster, options),
    );

  clientCommand(elastic, "create", "make an elastic cluster, and a profile of the same name for its nodes")
    .argument("<name>")
    .requiredOption("--system <name>", "what its nodes run: a name out of the hosts' setting `systems`")
    .option("--size <n>", "how many nodes", size, 1)
    .option("--memory <size>", "what each may use, such as 512M")
    .option("--vcpus <n>", "processors that each may use", wholeNumber(1, 4096))
    .option("--min <n>", "it never has fewer", size)
    .option("--max <n>", "it never has more", size)
    .action(async (name: string, options: ConnectionOptions & CreateOptions) => {
      const target = await targetOf(options);
      await show(target, await create(target, name, options), options);
    });

  clientCommand(elastic, "resize", "give an elastic cluster more nodes, or fewer")
    .argument("<cluster>", CLUSTER_HELP)
    .argument("<size>", "how many it is to have", size)
    .action((cluster: string, number: number, options: ConnectionOptions) =>
      runAction(cluster, { resize: { adjustment_type: "EXACT_CAPACITY", number } }, options),
    );

  clientCommand(elastic, "recover", "replace the nodes that have failed, and make those that are missing")
    .argument("<cluster>", CLUSTER_HELP)
    .action((cluster: string, options: ConnectionOptions) =>
      runAction(cluster, { recover: { check_capacity: true } }, options),
    );

  clientCommand(elastic, "delete", "delete an elastic cluster with all its nodes and their disks")
    .argument("<cluster>", CLUSTER_HELP)
    .option("--force", "do it: without this, it is only told what would be done")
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
          `${name} would go with its ${nodes.length} nodes and their disks; --force does it`,
        );
      await waitForAction(target, await callSenlin(target, "DELETE", pathOf(id)));
      print(options, { deleted: name }, () => `the elastic cluster ${escapeControls(name)} is deleted`);
    });
}

/** Creates a profile and an elastic cluster, and returns the cluster's id. */
async function create(target: Target, name: string, options: CreateOptions): Promise<string> {
  const memory = options.memory === undefined ? undefined : parseSizeMib(options.memory);
  if (memory === null) throw new CliError(`'${options.memory}' is no size such as 512M or 2G`);
  // The Senlin API accepts duplicate cluster names, after which neither cluster can be addressed by name.
  const { clusters } = await read(target, "/clusters", parserOf(Senlin.ElasticClusters));
  if (clusters.some((one) => one.name === name))
    throw new CliError(`the elastic cluster ${name} already exists`);
  const spec = {
    type: "muster.instance",
    version: "1.0",
    properties: { system: options.system, memory, vcpus: options.vcpus },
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
    ["cluster", name],
    ["status", `${status}: ${status_reason}`],
    ["nodes", `${nodes.length} of ${desired_capacity}; at least ${min}${max < 0 ? "" : `, at most ${max}`}`],
  ]);
  const rows = nodes.map((node) => [node.name, node.status, node.physical_id ?? "-", node.status_reason]);
  print(options, { ...cluster, nodes }, () =>
    rows.length === 0 ? head : `${head}\n\n${table(["NODE", "STATUS", "INSTANCE", "WHY"], rows)}`,
  );
}

async function fetchCluster(target: Target, text: string) {
  return (await read(target, pathOf(text), parserOf(Senlin.ElasticClusterResponse))).cluster;
}

async function waitForAction(target: Target, { location }: ApiResponse): Promise<void> {
  const id = location?.split("/").at(-1) ?? "";
  if (target.waitsForJobs === false)
    throw new NoWaitExit({ action: id }, "it is ordered; muster elastic tells how far it is");
  for (; ; await sleep(POLL_INTERVAL_MS)) {
    const { action } = await read(target, `/actions/${id}`, parserOf(Senlin.ActionResponse));
    if (action.status === "SUCCEEDED") return;
    if (action.status === "FAILED" || action.status === "CANCELLED") throw new CliError(action.status_reason);
  }
}

async function read<T>(target: Target, path: string, as: (body: unknown) => T | null): Promise<T> {
  const found = as((await callSenlin(target, "GET", path)).json);
  if (found === null) throw new CliError(`${target.url}${PATH}${path} answered in an unknown form`);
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
