import { type Command, InvalidArgumentError, Option } from "commander";

import {
  DISK_TEMPLATE_NAMES,
  type GanetiInstance,
  GanetiInstances,
  type Usage,
  type UsageOfInstance,
} from "#shared/contract/instances.ts";
import type { Job } from "#shared/contract/jobs.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { CliError, parserOf, type Target } from "./api-client.ts";
import {
  listOption,
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { consoleCommand } from "./instance-console.ts";
import { readPublicKeys, readUserData } from "./cloud-init-files.ts";
import {
  callGaneti,
  fetchInstance,
  runGanetiJob,
  runRiskyGanetiJob,
  INSTANCE_HELP,
  INSTANCES_PATH,
  instancePath,
} from "./ganeti-client.ts";
import { requireAllowedTemplate, diskCommands } from "./instance-disks.ts";
import { USAGE_HEAD, usageCells, fetchAllUsage, fetchInstanceUsage, usageRows } from "./instance-usage.ts";
import { reviewLosses } from "./confirm-data-loss.ts";
import { bytes, table, keyValueTable } from "./format-table.ts";
import { printError } from "./terminal-output.ts";

const MIB = 1024 * 1024;

interface CreateOptions {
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

export function instanceCommands(program: Command): void {
  const instances = program
    .command("instances")
    .description("run programs and virtual machines on whichever host has room");

  defaultCommand(instances, "list", "list the instances").action(async (options: ConnectionOptions) => {
    const target = await targetOf(options);
    const all = await callGaneti(target, "GET", `${INSTANCES_PATH}?bulk=1`, parserOf(GanetiInstances));
    const used = await fetchAllUsage(target);
    const found = all.map((one) => ({ ...one, usage: used.get(one.uuid) ?? null }));
    print(options, found, () => instancesTable(found));
  });

  clientCommand(instances, "show", "show an instance")
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const found = await fetchInstance(target, instance);
      const usageReport = found.status === "running" ? await fetchInstanceUsage(target, found.uuid) : null;
      print(options, { ...found, usage: usageReport?.usage ?? null }, () =>
        instanceTable(found, usageReport),
      );
    });

  clientCommand(instances, "create", "make an instance, and start it")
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
    .action(async (name: string, options: ConnectionOptions & CreateOptions) => {
      const target = await targetOf(options);
      if (options.diskTemplate !== undefined) await requireAllowedTemplate(target, options.diskTemplate);
      const body = toBody(name, { ...options, param: await readOsParams(options) });
      const job = await runGanetiJob(target, "POST", INSTANCES_PATH, body);
      const exitNote = await earlyExitNote(target, name);
      print(
        options,
        job,
        () => `the instance ${escapeControls(name)} is made on ${escapeControls(hostIn(job))}${exitNote}`,
      );
    });

  clientCommand(instances, "start", "start an instance")
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const job = await runGanetiJob(target, "PUT", `${instancePath(instance)}/startup`);
      const exitNote = await earlyExitNote(target, instance);
      print(options, job, () => `the instance ${escapeControls(instance)} is started${exitNote}`);
    });

  clientCommand(instances, "stop", "stop an instance; it stays down")
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      const path = `${instancePath(instance)}/shutdown`;
      const job = await runRiskyGanetiJob(await targetOf(options), options, "PUT", path);
      print(options, job, () => `the instance ${escapeControls(instance)} is stopped`);
    });

  clientCommand(instances, "delete", "stop an instance, and remove it with its disks")
    .argument("<instance>", INSTANCE_HELP)
    .option("--force", "also when its host does not answer; what that has of it stays there")
    .action(async (instance: string, options: ConnectionOptions & { readonly force?: true }) => {
      const { force = false } = options;
      const target = await targetOf(options);
      const { pnode, status } = await fetchInstance(target, instance);
      if (isHostDown(status) && !force)
        throw new CliError(
          `its host ${escapeControls(pnode ?? "")} does not answer; --force deletes it all the same`,
        );
      const job = await runRiskyGanetiJob(target, options, "DELETE", instancePath(instance), {
        ignore_failures: force,
      });
      print(options, job, () => `the instance ${escapeControls(instance)} is deleted`);
    });

  clientCommand(
    instances,
    "remake",
    "make disks that are lost anew, empty; on another host, if theirs does not answer",
  )
    .argument("<instance>", INSTANCE_HELP)
    .option("--to <host>", "which one; the one with most room when left out")
    .action(async (instance: string, options: ConnectionOptions & { readonly to?: string }) => {
      const { to } = options;
      const target = await targetOf(options);
      const path = instancePath(instance);
      const { status, admin_state: desired } = await fetchInstance(target, instance);
      if (status === "running") throw new CliError("it runs: none of its disks is lost");
      const elsewhere = isHostDown(status) ? { iallocator: "." } : {};
      const body = to === undefined ? elsewhere : { nodes: [to] };
      await reviewLosses(target, options, { method: "POST", path: `${path}/recreate-disks`, body });
      // The shutdown job fails because of the missing disks, but still stops the instance.
      if (desired === "up") await runGanetiJob(target, "PUT", `${path}/shutdown`).catch(() => undefined);
      const job = await runGanetiJob(target, "POST", `${path}/recreate-disks`, body);
      if (desired === "up") await runGanetiJob(target, "PUT", `${path}/startup`);
      const location = await locationText(target, instance);
      print(options, job, () => location);
    });

  for (const [name, action, description] of MOVES) {
    const command = clientCommand(instances, name, description)
      .argument("<instance>", INSTANCE_HELP)
      .option("--to <host>", "which one; the one with most room when left out")
      .action(async (instance: string, options: ConnectionOptions & MoveOptions) => {
        const { to, evenIfBehind } = options;
        const target = await targetOf(options);
        const body = { target_node: to, ignore_consistency: evenIfBehind };
        const path = `${instancePath(instance)}/${action}`;
        const job = await runRiskyGanetiJob(target, options, "PUT", path, body);
        const location = await locationText(target, instance);
        print(options, job, () => location);
      });
    if (action === "failover")
      command.option("--even-if-behind", "when its host does not answer: give up what its replica lacks");
  }

  consoleCommand(instances);
  diskCommands(instances);
}

interface MoveOptions {
  readonly to?: string;
  readonly evenIfBehind?: true;
}

const MOVES = [
  ["move", "failover", "let another host run an instance; it is ended there first"],
  ["migrate", "migrate", "move a virtual machine to another host while it runs"],
] as const;

async function readOsParams({ param, sshKey, userData }: CreateOptions): Promise<Record<string, string>> {
  const warn = (text: string): void => printError(`warning: ${text}`);
  return {
    ...param,
    ...(sshKey !== undefined && { ssh_key: await readPublicKeys(sshKey, warn) }),
    ...(userData !== undefined && { user_data: await readUserData(userData, warn) }),
  };
}

function toBody(name: string, details: CreateOptions): object {
  const { system, memory, vcpus, disk = [], network, bridge, param = {}, stopped } = details;
  return {
    __version__: 1,
    mode: "create",
    name,
    os: system,
    disks: disk.map((size) => ({ size })),
    nics: [{ ...(network !== undefined && { network, ip: "pool" }), link: bridge }],
    beparams: { memory, vcpus },
    disk_template: details.diskTemplate,
    ...(details.diskFormat === "qcow2" && { file_driver: "qcow2" }),
    pnode: details.on,
    snode: details.replicaOn,
    ...(Object.keys(param).length === 0 ? {} : { osparams: param }),
    hvparams: details.hvparam,
    tags: details.tag,
    ...(stopped ? { start: false } : {}),
  };
}

function readParam(text: string, before: Readonly<Record<string, string>> = {}): Record<string, string> {
  const at = text.indexOf("=");
  if (at < 1) throw new InvalidArgumentError("a name and a value, such as PORT=8080.");
  return { ...before, [text.slice(0, at)]: text.slice(at + 1) };
}

async function locationText(target: Target, instance: string): Promise<string> {
  const { pnode } = await fetchInstance(target, instance);
  return `the instance ${escapeControls(instance)} is on ${escapeControls(pnode ?? "no host")}`;
}

async function earlyExitNote(target: Target, instance: string): Promise<string> {
  const { status, last_end: end } = await fetchInstance(target, instance);
  if (status === "running" || end === undefined) return "";
  return `, but runs no more: ${escapeControls([end.reason, ...end.output.slice(-1)].join(": "))}`;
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

function instanceTable(one: GanetiInstance, usageReport: UsageOfInstance | null): string {
  const params = Object.entries(one.custom_osparams).map(([name, value]) => `${name}=${value}`);
  const hvparams = Object.entries(one.custom_hvparams ?? {}).map(
    ([name, value]) => `${name}=${String(value)}`,
  );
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
    ...(hvparams.length === 0 ? [] : [["machine", hvparams.join(" ")]]),
    ["tags", one.tags.join(", ") || "-"],
    ...usageRows(usageReport),
    ...lastExitRows(one),
  ];
  return keyValueTable(rows);
}

function lastExitRows({ last_end: end }: GanetiInstance): readonly (readonly [string, string])[] {
  if (end === undefined) return [];
  const at = new Date(end.time * 1000).toISOString();
  return [["last end", `${at} ${end.reason}`], ...end.output.map((line) => ["", line] as const)];
}

function isHostDown(status: string): boolean {
  return status === "ERROR_nodedown" || status === "ERROR_nodeoffline";
}
