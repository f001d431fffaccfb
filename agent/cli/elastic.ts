import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import * as Senlin from "#shared/contract/everyday.ts";
import { sizeIn } from "#shared/lib/sizes.ts";
import { visible } from "#shared/lib/visible.ts";

import { call, NoAnswer, refusedBy, type Answer, type Method, type Target } from "./client.ts";
import { connecting, print, targetOf, wholeNumber, type Connection } from "./connection.ts";
import { NotAwaited } from "./jobs.ts";
import { reviewLosses } from "./losses.ts";
import { pairs, table } from "./print.ts";

const HEADERS = { "openstack-api-version": "clustering 1.14" };
const PATH = "/clustering/v1";
const LOOK_EVERY_MS = 300;
const CLUSTER = "its name or id";
const size = wholeNumber(0, 1000);
const pathOf = (cluster: string): string => `/clusters/${encodeURIComponent(cluster)}`;

interface Wish {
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

  connecting(elastic.command("list", { isDefault: true }).description("list the elastic clusters")).action(
    async (options: Connection) => {
      const { clusters } = await read(await targetOf(options), "/clusters", (body) =>
        checked(Senlin.ElasticClusters, body),
      );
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
    },
  );

  connecting(elastic.command("show").description("show an elastic cluster with its nodes"))
    .argument("<cluster>", CLUSTER)
    .action(async (cluster: string, options: Connection) => show(await targetOf(options), cluster, options));

  connecting(
    elastic
      .command("create")
      .description("make an elastic cluster, and a profile of the same name for its nodes"),
  )
    .argument("<name>")
    .requiredOption("--system <name>", "what its nodes run: a name out of the hosts' setting `systems`")
    .option("--size <n>", "how many nodes", size, 1)
    .option("--memory <size>", "what each may use, such as 512M")
    .option("--vcpus <n>", "processors that each may use", wholeNumber(1, 4096))
    .option("--min <n>", "it never has fewer", size)
    .option("--max <n>", "it never has more", size)
    .action(async (name: string, options: Connection & Wish) => {
      const target = await targetOf(options);
      await show(target, await create(target, name, options), options);
    });

  connecting(elastic.command("resize").description("give an elastic cluster more nodes, or fewer"))
    .argument("<cluster>", CLUSTER)
    .argument("<size>", "how many it is to have", size)
    .action((cluster: string, number: number, options: Connection) =>
      act(cluster, { resize: { adjustment_type: "EXACT_CAPACITY", number } }, options),
    );

  connecting(
    elastic
      .command("recover")
      .description("replace the nodes that have failed, and make those that are missing"),
  )
    .argument("<cluster>", CLUSTER)
    .action((cluster: string, options: Connection) =>
      act(cluster, { recover: { check_capacity: true } }, options),
    );

  connecting(
    elastic.command("delete").description("delete an elastic cluster with all its nodes and their disks"),
  )
    .argument("<cluster>", CLUSTER)
    .option("--force", "do it: without this, it is only told what would be done")
    .action(async (text: string, options: Connection & { readonly force?: true }) => {
      const target = await targetOf(options);
      const { id, name, nodes } = await clusterAt(target, text);
      const review = {
        method: "DELETE",
        path: `${PATH}${pathOf(id)}`,
        headers: HEADERS,
        force: options.force ?? options.yes,
      } as const;
      if (!(await reviewLosses(target, options, review)))
        throw new NoAnswer(
          `${name} would go with its ${nodes.length} nodes and their disks; --force does it`,
        );
      await untilDone(target, await ask(target, "DELETE", pathOf(id)));
      print(options, { deleted: name }, () => `the elastic cluster ${visible(name)} is deleted`);
    });
}

/** Creates a profile and an elastic cluster, and returns the cluster's id. */
async function create(target: Target, name: string, wish: Wish): Promise<string> {
  const memory = wish.memory === undefined ? undefined : sizeIn(wish.memory);
  if (memory === null) throw new NoAnswer(`'${wish.memory}' is no size such as 512M or 2G`);
  // The Senlin API accepts duplicate cluster names, after which neither cluster can be addressed by name.
  const { clusters } = await read(target, "/clusters", (body) => checked(Senlin.ElasticClusters, body));
  if (clusters.some((one) => one.name === name))
    throw new NoAnswer(`the elastic cluster ${name} already exists`);
  const spec = {
    type: "muster.instance",
    version: "1.0",
    properties: { system: wish.system, memory, vcpus: wish.vcpus },
  };
  const made = await ask(target, "POST", "/profiles", { profile: { name, spec } });
  const profile = checked(Senlin.MadeProfile, made.json)?.profile.id ?? "";
  const cluster = {
    name,
    profile_id: profile,
    desired_capacity: wish.size,
    min_size: wish.min,
    max_size: wish.max,
  };
  const answer = await ask(target, "POST", "/clusters", { cluster }).catch(async (error: unknown) => {
    await call(target, "DELETE", `${PATH}/profiles/${profile}`);
    throw error;
  });
  await untilDone(target, answer);
  return checked(Senlin.OneElasticCluster, answer.json)?.cluster.id ?? name;
}

async function act(cluster: string, action: object, options: Connection): Promise<void> {
  const target = await targetOf(options);
  const path = `${pathOf(cluster)}/actions`;
  await reviewLosses(target, options, {
    method: "POST",
    path: `${PATH}${path}`,
    body: action,
    headers: HEADERS,
  });
  await untilDone(target, await ask(target, "POST", path, action));
  await show(target, cluster, options);
}

async function show(target: Target, text: string, options: Connection): Promise<void> {
  const cluster = await clusterAt(target, text);
  const { nodes } = await read(target, `/nodes?cluster_id=${cluster.id}`, (body) =>
    checked(Senlin.ElasticNodes, body),
  );
  const {
    name,
    status,
    status_reason: why,
    desired_capacity: wanted,
    min_size: min,
    max_size: max,
  } = cluster;
  const head = pairs([
    ["cluster", name],
    ["status", `${status}: ${why}`],
    ["nodes", `${nodes.length} of ${wanted}; at least ${min}${max < 0 ? "" : `, at most ${max}`}`],
  ]);
  const rows = nodes.map((node) => [node.name, node.status, node.physical_id ?? "-", node.status_reason]);
  print(options, { ...cluster, nodes }, () =>
    rows.length === 0 ? head : `${head}\n\n${table(["NODE", "STATUS", "INSTANCE", "WHY"], rows)}`,
  );
}

async function clusterAt(target: Target, text: string) {
  return (await read(target, pathOf(text), (body) => checked(Senlin.OneElasticCluster, body))).cluster;
}

/** Polls the Senlin action in the response's `Location` header. Rejects with `NoAnswer` if the action fails. */
async function untilDone(target: Target, { location }: Answer): Promise<void> {
  const id = location?.split("/").at(-1) ?? "";
  if (target.waits === false)
    throw new NotAwaited({ action: id }, "it is ordered; muster elastic tells how far it is");
  for (; ; await sleep(LOOK_EVERY_MS)) {
    const { action } = await read(target, `/actions/${id}`, (body) => checked(Senlin.OneAction, body));
    if (action.status === "SUCCEEDED") return;
    if (action.status === "FAILED" || action.status === "CANCELLED") throw new NoAnswer(action.status_reason);
  }
}

async function read<T>(target: Target, path: string, as: (body: unknown) => T | null): Promise<T> {
  const found = as((await ask(target, "GET", path)).json);
  if (found === null) throw new NoAnswer(`${target.url}${PATH}${path} answered in an unknown form`);
  return found;
}

async function ask(target: Target, method: Method, path: string, body?: object): Promise<Answer> {
  const answer = await call(target, method, `${PATH}${path}`, body, { headers: HEADERS });
  if (answer.status < 300) return answer;
  const said = answer.status === 401 ? null : checked(Senlin.SenlinRefusal, answer.json);
  throw said === null
    ? refusedBy(target, method, `${PATH}${path}`, answer)
    : new NoAnswer(said.error.message);
}
