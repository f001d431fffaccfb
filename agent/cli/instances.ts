import { type Command, InvalidArgumentError, Option } from "commander";

import { checked } from "#shared/contract/check.ts";
import {
  DISK_TEMPLATE_NAMES,
  type GanetiInstance,
  GanetiInstances,
  type Usage,
  type UsageOfInstance,
} from "#shared/contract/instances.ts";
import type { Job } from "#shared/contract/jobs.ts";
import { visible } from "#shared/lib/visible.ts";

import { NoAnswer, type Target } from "./client.ts";
import { connecting, listOption, print, targetOf, wholeNumber, type Connection } from "./connection.ts";
import { consoleCommand } from "./console.ts";
import { readPublicKeys, readUserData } from "./guest-files.ts";
import { ask, asInstance, finish, finishRisky, INSTANCE, PATH, pathOf } from "./instance-calls.ts";
import { demandAllowed, diskCommands } from "./instance-disks.ts";
import { USAGE_HEAD, usageCells, usageOfAll, usageOfOne, usageRows } from "./instance-usage.ts";
import { reviewLosses } from "./losses.ts";
import { bytes, table } from "./print.ts";
import { complain } from "./terminal.ts";

const MIB = 1024 * 1024;

interface Details {
  readonly system: string;
  readonly memory?: string;
  readonly vcpus?: number;
  readonly disk?: readonly string[];
  readonly diskTemplate?: string;
  readonly diskFormat?: string;
  readonly on?: string;
  readonly replicaOn?: string;
  readonly network?: string;
  readonly bridge?: string;
  readonly param?: Readonly<Record<string, string>>;
  readonly hvparam?: Readonly<Record<string, string>>;
  readonly sshKey?: string;
  readonly userData?: string;
  readonly tag?: readonly string[];
  readonly stopped?: true;
}

/** Registers `muster instances` and its subcommands. Commands that make changes wait for completion. */
export function instanceCommands(program: Command): void {
  const instances = program
    .command("instances")
    .description("run programs and virtual machines on whichever host has room");

  connecting(instances.command("list", { isDefault: true }).description("list the instances")).action(
    async (options: Connection) => {
      const target = await targetOf(options);
      const all = await ask(target, "GET", `${PATH}?bulk=1`, asInstances);
      const used = await usageOfAll(target);
      const found = all.map((one) => ({ ...one, usage: used.get(one.uuid) ?? null }));
      print(options, found, () => instancesTable(found));
    },
  );

  connecting(instances.command("show").description("show an instance"))
    .argument("<instance>", INSTANCE)
    .action(async (instance: string, options: Connection) => {
      const target = await targetOf(options);
      const found = await ask(target, "GET", pathOf(instance), asInstance);
      const told = found.status === "running" ? await usageOfOne(target, found.uuid) : null;
      print(options, { ...found, usage: told?.usage ?? null }, () => instanceTable(found, told));
    });

  connecting(instances.command("create").description("make an instance, and start it"))
    .argument("<name>")
    .requiredOption("--system <name>", "what it runs: a name out of the hosts' setting `systems`")
    .option("--memory <size>", "what it may use, such as 512M")
    .option("--vcpus <n>", "processors that it may use", wholeNumber(1, 4096))
    .addOption(listOption("--disk <sizes>", "its disks, such as 2G"))
    .addOption(new Option("--disk-template <template>", "where they are").choices(DISK_TEMPLATE_NAMES))
    .addOption(
      new Option("--disk-format <format>", "of the files of a virtual machine").choices(["raw", "qcow2"]),
    )
    .option("--on <host>", "where it is put; the host with most room when left out")
    .option("--replica-on <host>", "with the disk template drbd: where the replica of its disks is put")
    .option("--network <name>", "a network of which it gets an address")
    .option("--bridge <name>", "of a virtual machine or a container: a bridge of its host")
    .option("--param <name=value>", "what its program is told; may be given again", readParam)
    .option("--ssh-key <file>", "of a virtual machine: public keys that may log in")
    .option("--user-data <file>", "of a virtual machine: what cloud-init is told")
    .option("--hvparam <name=value>", "of a virtual machine: how it is built; may be given again", readParam)
    .addOption(listOption("--tag <tags>", "its tags"))
    .option("--stopped", "do not start it")
    .action(async (name: string, options: Connection & Details) => {
      const target = await targetOf(options);
      if (options.diskTemplate !== undefined) await demandAllowed(target, options.diskTemplate);
      const job = await finish(
        target,
        "POST",
        PATH,
        toBody(name, { ...options, param: await paramsOf(options) }),
      );
      const so = await soFar(target, name);
      print(options, job, () => `the instance ${visible(name)} is made on ${visible(hostIn(job))}${so}`);
    });

  connecting(instances.command("start").description("start an instance"))
    .argument("<instance>", INSTANCE)
    .action(async (instance: string, options: Connection) => {
      const target = await targetOf(options);
      const job = await finish(target, "PUT", `${pathOf(instance)}/startup`);
      const so = await soFar(target, instance);
      print(options, job, () => `the instance ${visible(instance)} is started${so}`);
    });

  connecting(instances.command("stop").description("stop an instance; it stays down"))
    .argument("<instance>", INSTANCE)
    .action(async (instance: string, options: Connection) => {
      const job = await finishRisky(await targetOf(options), options, "PUT", `${pathOf(instance)}/shutdown`);
      print(options, job, () => `the instance ${visible(instance)} is stopped`);
    });

  connecting(instances.command("delete").description("stop an instance, and remove it with its disks"))
    .argument("<instance>", INSTANCE)
    .option("--force", "also when its host does not answer; what that has of it stays there")
    .action(async (instance: string, options: Connection & { readonly force?: true }) => {
      const { force = false } = options;
      const target = await targetOf(options);
      const { pnode, status } = await ask(target, "GET", pathOf(instance), asInstance);
      if (isAway(status) && !force)
        throw new NoAnswer(
          `its host ${visible(pnode ?? "")} does not answer; --force deletes it all the same`,
        );
      const job = await finishRisky(target, options, "DELETE", pathOf(instance), { ignore_failures: force });
      print(options, job, () => `the instance ${visible(instance)} is deleted`);
    });

  connecting(
    instances
      .command("remake")
      .description("make disks that are lost anew, empty; on another host, if theirs does not answer"),
  )
    .argument("<instance>", INSTANCE)
    .option("--to <host>", "which one; the one with most room when left out")
    .action(async (instance: string, options: Connection & { readonly to?: string }) => {
      const { to } = options;
      const target = await targetOf(options);
      const path = pathOf(instance);
      const { status, admin_state: wanted } = await ask(target, "GET", path, asInstance);
      if (status === "running") throw new NoAnswer("it runs: none of its disks is lost");
      const elsewhere = isAway(status) ? { iallocator: "." } : {};
      const body = to === undefined ? elsewhere : { nodes: [to] };
      await reviewLosses(target, options, { method: "POST", path: `${path}/recreate-disks`, body });
      // The shutdown job fails because of the missing disks, but still stops the instance.
      if (wanted === "up") await finish(target, "PUT", `${path}/shutdown`).catch(() => undefined);
      const job = await finish(target, "POST", `${path}/recreate-disks`, body);
      if (wanted === "up") await finish(target, "PUT", `${path}/startup`);
      const { pnode } = await ask(target, "GET", path, asInstance);
      print(options, job, () => `the instance ${visible(instance)} is on ${visible(pnode ?? "no host")}`);
    });

  for (const [name, path, description] of MOVES) {
    const command = connecting(instances.command(name).description(description))
      .argument("<instance>", INSTANCE)
      .option("--to <host>", "which one; the one with most room when left out")
      .action(async (instance: string, options: Connection & Move) => {
        const { to, evenIfBehind } = options;
        const target = await targetOf(options);
        const body = {
          ...(to !== undefined && { target_node: to }),
          ...(evenIfBehind && { ignore_consistency: true }),
        };
        const job = await finishRisky(target, options, "PUT", `${pathOf(instance)}/${path}`, body);
        const { pnode } = await ask(target, "GET", pathOf(instance), asInstance);
        print(options, job, () => `the instance ${visible(instance)} is on ${visible(pnode ?? "no host")}`);
      });
    if (path === "failover")
      command.option("--even-if-behind", "when its host does not answer: give up what its replica lacks");
  }

  consoleCommand(instances);
  diskCommands(instances);
}

interface Move {
  readonly to?: string;
  readonly evenIfBehind?: true;
}

const MOVES = [
  ["move", "failover", "let another host run an instance; it is ended there first"],
  ["migrate", "migrate", "move a virtual machine to another host while it runs"],
] as const;

/** Returns the OS parameters, including the contents of the `--ssh-key` and `--user-data` files. */
async function paramsOf({ param, sshKey, userData }: Details): Promise<Record<string, string>> {
  const warn = (text: string): void => complain(`warning: ${text}`);
  return {
    ...param,
    ...(sshKey !== undefined && { ssh_key: await readPublicKeys(sshKey, warn) }),
    ...(userData !== undefined && { user_data: await readUserData(userData, warn) }),
  };
}

function toBody(name: string, details: Details): object {
  const {
    system,
    memory,
    vcpus,
    disk = [],
    diskTemplate,
    on,
    network,
    bridge,
    param = {},
    hvparam,
    tag,
    stopped,
  } = details;
  return {
    __version__: 1,
    mode: "create",
    name,
    os: system,
    disks: disk.map((size) => ({ size })),
    nics: [
      {
        ...(network !== undefined && { network, ip: "pool" }),
        ...(bridge !== undefined && { link: bridge }),
      },
    ],
    beparams: { ...(memory === undefined ? {} : { memory }), ...(vcpus === undefined ? {} : { vcpus }) },
    ...(diskTemplate === undefined ? {} : { disk_template: diskTemplate }),
    ...(details.diskFormat === "qcow2" && { file_driver: "qcow2" }),
    ...(on === undefined ? {} : { pnode: on }),
    ...(details.replicaOn !== undefined && { snode: details.replicaOn }),
    ...(Object.keys(param).length === 0 ? {} : { osparams: param }),
    ...(hvparam === undefined ? {} : { hvparams: hvparam }),
    ...(tag === undefined ? {} : { tags: tag }),
    ...(stopped ? { start: false } : {}),
  };
}

function readParam(text: string, before: Readonly<Record<string, string>> = {}): Record<string, string> {
  const at = text.indexOf("=");
  if (at < 1) throw new InvalidArgumentError("a name and a value, such as PORT=8080.");
  return { ...before, [text.slice(0, at)]: text.slice(at + 1) };
}

/** Returns a note if a just-started instance has already exited, otherwise an empty string. */
async function soFar(target: Target, instance: string): Promise<string> {
  const { status, last_end: end } = await ask(target, "GET", pathOf(instance), asInstance);
  if (status === "running" || end === undefined) return "";
  return `, but runs no more: ${visible([end.reason, ...end.output.slice(-1)].join(": "))}`;
}

function hostIn({ operations }: Job): string {
  const result = operations[0]?.result;
  return Array.isArray(result) ? result.join(", ") : "its host";
}

function instancesTable(instances: readonly (GanetiInstance & { readonly usage: Usage | null })[]): string {
  if (instances.length === 0) return "there is no instance yet; muster instances create NAME makes one";
  return table(
    ["INSTANCE", "STATUS", "HOST", "SYSTEM", "MEMORY", "VCPUS", "ADDRESS", ...USAGE_HEAD],
    instances.map((one) => [
      one.name,
      one.status,
      one.pnode ?? "-",
      one.os,
      bytes(one.beparams.maxmem * MIB),
      String(one.beparams.vcpus),
      one["nic.ips"].flatMap((ip) => ip ?? []).join(", ") || "-",
      ...usageCells(one.usage),
    ]),
  );
}

function instanceTable(one: GanetiInstance, told: UsageOfInstance | null): string {
  const params = Object.entries(one.custom_osparams).map(([name, value]) => `${name}=${value}`);
  const built = Object.entries(one.custom_hvparams ?? {}).map(([name, value]) => `${name}=${String(value)}`);
  const rows = [
    ["instance", one.name],
    ["uuid", one.uuid],
    ["status", one.status],
    ...(one.trouble === undefined ? [] : [["trouble", one.trouble]]),
    ["host", one.pnode ?? "-"],
    ...(one.port === undefined ? [] : [["port", String(one.port)]]),
    ["system", one.os],
    ["memory", bytes(one.beparams.maxmem * MIB)],
    ["vcpus", String(one.beparams.vcpus)],
    ["disks", one["disk.sizes"].map((size) => bytes(size * MIB)).join(", ") || "-"],
    ["kept", one.disk_template],
    ...(one.replica === undefined
      ? []
      : [["replica", `on ${one.snodes?.[0] ?? "a host that has left"}, ${one.replica}`]]),
    ["cards", one["nic.macs"].map((mac, i) => `${mac} ${one["nic.ips"][i] ?? ""}`.trim()).join(", ") || "-"],
    ["parameters", params.join(" ") || "-"],
    ...(built.length === 0 ? [] : [["machine", built.join(" ")]]),
    ["tags", one.tags.join(", ") || "-"],
    ...usageRows(told),
    ...endRows(one),
  ];
  return table(["", ""], rows).split("\n").slice(1).join("\n");
}

/** Formats the instance's last unexpected exit and its final output as table rows. */
function endRows({ last_end: end }: GanetiInstance): readonly (readonly [string, string])[] {
  if (end === undefined) return [];
  const at = new Date(end.time * 1000).toISOString();
  return [["last end", `${at} ${end.reason}`], ...end.output.map((line) => ["", line] as const)];
}

function isAway(status: string): boolean {
  return status === "ERROR_nodedown" || status === "ERROR_nodeoffline";
}

function asInstances(body: unknown): readonly GanetiInstance[] | null {
  return checked(GanetiInstances, body);
}
