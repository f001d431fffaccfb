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
  readonly image: string;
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
    .description("manage VMs, containers and processes across hosts");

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

  clientCommand(instances, "create", "create and start an instance")
    .argument("<name>")
    .requiredOption("--image <name>", "image to run, from the hosts' `images` setting")
    .option("--memory <size>", "memory limit, such as 512M")
    .option("--vcpus <n>", "number of vCPUs", wholeNumber(1, 4096))
    .addOption(listOption("--disk <sizes>", "size of each disk, such as 2G"))
    .addOption(
      new Option("--disk-template <template>", "storage type of the disks").choices(DISK_TEMPLATE_NAMES),
    )
    .addOption(new Option("--disk-format <format>", "format of a VM's disk files").choices(["raw", "qcow2"]))
    .option("--on <host>", "host to run the instance on (default: the host with the most free capacity)")
    .option("--replica-on <host>", "host for the disk replica, with --disk-template drbd")
    .option("--network <name>", "network to allocate the instance's IP address from")
    .option("--bridge <name>", "host bridge to attach a VM or container to")
    .option("--param <name=value>", "parameter to pass to the image; repeatable", readParam)
    .option("--ssh-key <file>", "file with the SSH public keys that may log in to a VM")
    .option("--user-data <file>", "file with cloud-init user data for a VM")
    .option("--hvparam <name=value>", "hypervisor parameter of a VM; repeatable", readParam)
    .addOption(listOption("--tag <tags>", "tags to add to the instance"))
    .option("--stopped", "create the instance without starting it")
    .action(async (name: string, options: ConnectionOptions & CreateOptions) => {
      const target = await targetOf(options);
      if (options.diskTemplate !== undefined) await requireAllowedTemplate(target, options.diskTemplate);
      const body = toBody(name, { ...options, param: await readOsParams(options) });
      const job = await runGanetiJob(target, "POST", INSTANCES_PATH, body);
      const exitNote = await earlyExitNote(target, name);
      print(
        options,
        job,
        () => `created instance ${escapeControls(name)} on ${escapeControls(hostIn(job))}${exitNote}`,
      );
    });

  clientCommand(instances, "start", "start an instance")
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const job = await runGanetiJob(target, "PUT", `${instancePath(instance)}/startup`);
      const exitNote = await earlyExitNote(target, instance);
      print(options, job, () => `started instance ${escapeControls(instance)}${exitNote}`);
    });

  clientCommand(instances, "stop", "stop an instance until you start it again")
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      const path = `${instancePath(instance)}/shutdown`;
      const job = await runRiskyGanetiJob(await targetOf(options), options, "PUT", path);
      print(options, job, () => `stopped instance ${escapeControls(instance)}`);
    });

  clientCommand(instances, "delete", "stop an instance, and remove it with its disks")
    .argument("<instance>", INSTANCE_HELP)
    .option("--force", "delete the instance even if its host is unreachable; its data stays on that host")
    .action(async (instance: string, options: ConnectionOptions & { readonly force?: true }) => {
      const { force = false } = options;
      const target = await targetOf(options);
      const { pnode, status } = await fetchInstance(target, instance);
      if (isHostDown(status) && !force)
        throw new CliError(
          `the instance's host ${escapeControls(pnode ?? "")} is unreachable; use --force to delete the instance anyway`,
        );
      const job = await runRiskyGanetiJob(target, options, "DELETE", instancePath(instance), {
        ignore_failures: force,
      });
      print(options, job, () => `deleted instance ${escapeControls(instance)}`);
    });

  clientCommand(
    instances,
    "rebuild",
    "replace an instance's lost disks with empty ones; moves the instance if its host is unreachable",
  )
    .argument("<instance>", INSTANCE_HELP)
    .option("--to <host>", "destination host (default: the host with the most free capacity)")
    .action(async (instance: string, options: ConnectionOptions & { readonly to?: string }) => {
      const { to } = options;
      const target = await targetOf(options);
      const path = instancePath(instance);
      const { status, admin_state: desired } = await fetchInstance(target, instance);
      if (status === "running")
        throw new CliError(`instance ${instance} is running, so it has no lost disks to rebuild`);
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
      .option("--to <host>", "destination host (default: the host with the most free capacity)")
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
      command.option(
        "--even-if-behind",
        "if the instance's host is unreachable, fail over to an outdated disk replica and lose the missing writes",
      );
  }

  consoleCommand(instances);
  diskCommands(instances);
}

interface MoveOptions {
  readonly to?: string;
  readonly evenIfBehind?: true;
}

const MOVES = [
  ["move", "failover", "stop an instance and move it to another host"],
  ["migrate", "migrate", "live-migrate a running VM to another host"],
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
  const { image, memory, vcpus, disk = [], network, bridge, param = {}, stopped } = details;
  return {
    __version__: 1,
    mode: "create",
    name,
    os: image,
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
  if (at < 1) throw new InvalidArgumentError("Expected NAME=VALUE, such as PORT=8080.");
  return { ...before, [text.slice(0, at)]: text.slice(at + 1) };
}

async function locationText(target: Target, instance: string): Promise<string> {
  const { pnode } = await fetchInstance(target, instance);
  return `instance ${escapeControls(instance)} is now on ${escapeControls(pnode ?? "no host")}`;
}

async function earlyExitNote(target: Target, instance: string): Promise<string> {
  const { status, last_end: end } = await fetchInstance(target, instance);
  if (status === "running" || end === undefined) return "";
  return `, but it is no longer running: ${escapeControls([end.reason, ...end.output.slice(-1)].join(": "))}`;
}

function hostIn({ operations }: Job): string {
  const result = operations[0]?.result;
  return Array.isArray(result) ? result.join(", ") : "its host";
}

function instancesTable(instances: readonly (GanetiInstance & { readonly usage: Usage | null })[]): string {
  if (instances.length === 0)
    return "no instances; create one with `muster instances create NAME --image IMAGE`";
  return table(
    ["INSTANCE", "STATUS", "HOST", "IMAGE", "MEMORY", "VCPUS", "ADDRESS", ...USAGE_HEAD],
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
    ...(one.trouble === undefined ? [] : [["problem", one.trouble]]),
    ["host", one.pnode ?? "-"],
    ...(one.port === undefined ? [] : [["port", String(one.port)]]),
    ["image", one.os],
    ["memory", bytes(one.beparams.maxmem * MIB)],
    ["vcpus", String(one.beparams.vcpus)],
    ["disks", one["disk.sizes"].map((size) => bytes(size * MIB)).join(", ") || "-"],
    ["disk template", one.disk_template],
    ...(one.replica === undefined
      ? []
      : [["replica", `on ${one.snodes?.[0] ?? "a host that has left"}, ${one.replica}`]]),
    ["NICs", one["nic.macs"].map((mac, i) => `${mac} ${one["nic.ips"][i] ?? ""}`.trim()).join(", ") || "-"],
    ["parameters", params.join(" ") || "-"],
    ...(hvparams.length === 0 ? [] : [["hvparams", hvparams.join(" ")]]),
    ["tags", one.tags.join(", ") || "-"],
    ...usageRows(usageReport),
    ...lastExitRows(one),
  ];
  return keyValueTable(rows);
}

function lastExitRows({ last_end: end }: GanetiInstance): readonly (readonly [string, string])[] {
  if (end === undefined) return [];
  const at = new Date(end.time * 1000).toISOString();
  return [["last exit", `${at} ${end.reason}`], ...end.output.map((line) => ["", line] as const)];
}

function isHostDown(status: string): boolean {
  return status === "ERROR_nodedown" || status === "ERROR_nodeoffline";
}
