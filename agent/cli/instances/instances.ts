import { type Command, Option } from "commander";

import { callApi, CliError, parserOf, ResponseError, type Target } from "#agent/cli/client/api-client.ts";
import { callGaneti } from "#agent/cli/client/ganeti-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  parseVcpus,
  listOption,
  print,
  readAssignment,
  requireSize,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { imageName } from "#agent/cli/images/images.ts";
import { bytes, table, keyValueTable } from "#agent/cli/output/format-table.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { GanetiObjects } from "#shared/contract/ganeti-responses.ts";
import { describeMount } from "#shared/contract/volume-words.ts";
import { DISK_TEMPLATE_NAMES, type Usage, type UsageOfInstance } from "#shared/contract/instances.ts";
import type { Job } from "#shared/contract/jobs.ts";
import { forcedIf, nativeRequest, type BodyOf } from "#shared/contract/native-request.ts";
import { instanceStatusWord } from "#shared/contract/status-words.ts";
import type { InstanceDetail, InstanceSummary } from "#shared/contract/workloads.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { readPublicKeys, readUserData } from "./cloud-init-files.ts";
import { backupIntervalOption, instanceBackupCommands } from "./instance-backups.ts";
import { instanceChangeCommands } from "./instance-changes.ts";
import { consoleCommand } from "./instance-console.ts";
import { requireAllowedTemplate, diskCommands } from "./instance-disks.ts";
import { execCommand } from "./instance-exec.ts";
import { USAGE_HEAD, usageCells, fetchAllUsage, fetchInstanceUsage, usageRows } from "./instance-usage.ts";
import { fetchInstance, INSTANCE_HELP, runRiskyOperation } from "./instances-client.ts";

const MIB = 1024 * 1024;

type NewInstance = BodyOf<"POST /instances">;

interface CreateOptions {
  readonly image?: string;
  readonly from?: string;
  readonly backupEvery?: number;
  readonly memory?: string;
  readonly vcpus?: number;
  readonly disk?: readonly string[];
  readonly diskTemplate?: NewInstance["disk_template"];
  readonly diskFormat?: NewInstance["disk_format"];
  readonly on?: string;
  readonly replicaOn?: string;
  readonly network?: string;
  readonly bridge?: string;
  readonly param?: Readonly<Record<string, string>>;
  readonly env?: Readonly<Record<string, string>>;
  readonly hvparam?: Readonly<Record<string, string>>;
  readonly sshKey?: string;
  readonly userData?: string;
  readonly tag?: readonly string[];
  readonly stopped?: true;
}

/** Ganeti's API is closed to deployers, who get the native objects instead. */
function unlessDeployer(error: unknown): null {
  if (error instanceof ResponseError && error.status === 403) return null;
  throw error;
}

export function instanceCommands(program: Command): void {
  const instances = program
    .command("instances")
    .description("manage VMs, containers and processes across hosts");

  defaultCommand(instances, "list", "list the instances").action(async (options: ConnectionOptions) => {
    const target = await targetOf(options);
    const used = await fetchAllUsage(target);
    // With `--json`, `list` and `show` print the Ganeti API's objects, on which users' scripts rely.
    const all =
      options.json &&
      (await callGaneti(target, "GET", "/2/instances?bulk=1", parserOf(GanetiObjects)).catch(unlessDeployer));
    if (all) {
      const found = all.map((one) => ({ ...one, usage: used.get(one.uuid) ?? null }));
      return print(options, found, () => "");
    }
    const found = await callApi(target, "GET /instances");
    print(options, found, () => instancesTable(found.instances, used));
  });

  clientCommand(instances, "show", "show an instance")
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const found = await fetchInstance(target, instance);
      const usageReport = found.status === "running" ? await fetchInstanceUsage(target, found.uuid) : null;
      const json =
        options.json &&
        (await callGaneti(target, "GET", `/2/instances/${found.uuid}`, parserOf(GanetiObjects.items)).catch(
          unlessDeployer,
        ));
      print(options, { ...(json || found), usage: usageReport?.usage ?? null }, () =>
        instanceTable(found, usageReport),
      );
    });

  clientCommand(instances, "create", "create and start an instance")
    .argument("<name>")
    .option("--image <name>", "image to run; see `muster images`", imageName)
    .option("--from <backup>", "restore a backup, by ID, or by an instance's name for its latest")
    .option("--memory <size>", "memory limit, such as 512M")
    .option("--vcpus <n>", "CPUs to reserve, and the limit, such as 2 or 0.25", parseVcpus)
    .addOption(listOption("--disk <sizes>", "size of each disk, such as 2G"))
    .addOption(
      new Option("--disk-template <template>", "storage type of the disks").choices(DISK_TEMPLATE_NAMES),
    )
    .addOption(new Option("--disk-format <format>", "format of a VM's disk files").choices(["raw", "qcow2"]))
    .option("--on <host>", "host to run the instance on (default: the host with the most free capacity)")
    .option("--replica-on <host>", "host for the disk replica, with --disk-template drbd")
    .option("--network <name>", "network to allocate the instance's IP address from")
    .option("--bridge <name>", "host bridge to attach a VM or container to")
    .option("--param <name=value>", "parameter to pass to the image; repeatable", readAssignment)
    .option("--env <name=value>", "environment variable; repeatable", readAssignment)
    .option("--ssh-key <file>", "file with the SSH public keys that may log in to a VM")
    .option("--user-data <file>", "file with cloud-init user data for a VM")
    .option("--hvparam <name=value>", "hypervisor parameter of a VM; repeatable", readAssignment)
    .addOption(listOption("--tag <tags>", "tags to add to the instance"))
    .addOption(backupIntervalOption())
    .option("--stopped", "create the instance without starting it")
    .action(async (name: string, options: ConnectionOptions & CreateOptions) => {
      if ((options.image ?? options.from) === undefined)
        instances.error("error: required option '--image <name>' not specified");
      const target = await targetOf(options);
      if (options.diskTemplate !== undefined) await requireAllowedTemplate(target, options.diskTemplate);
      const body = toBody(name, { ...options, param: await readOsParams(options) });
      const job = await runJob(target, nativeRequest("POST /instances", { body }));
      const exitNote = await earlyExitNote(target, name);
      print(
        options,
        job,
        () => `created instance ${escapeControls(name)} on ${escapeControls(hostIn(job))}${exitNote}`,
      );
    });

  clientCommand(instances, "start", "start an instance")
    .argument("<instance>", INSTANCE_HELP)
    .option("--without-data", "stop waiting for data that a recovery has not brought back")
    .action(async (instance: string, options: ConnectionOptions & { withoutData?: true }) => {
      const target = await targetOf(options);
      const body = options.withoutData && { body: { without_data: true } };
      const job = await runJob(
        target,
        nativeRequest("POST /instances/:instance/start", { instance, ...body }),
      );
      const exitNote = await earlyExitNote(target, instance);
      print(options, job, () => `started instance ${escapeControls(instance)}${exitNote}`);
    });

  clientCommand(instances, "stop", "stop an instance until you start it again")
    .argument("<instance>", INSTANCE_HELP)
    .action(async (instance: string, options: ConnectionOptions) => {
      const request = nativeRequest("POST /instances/:instance/stop", { instance });
      const job = await runRiskyOperation(await targetOf(options), options, request);
      print(options, job, () => `stopped instance ${escapeControls(instance)}`);
    });

  clientCommand(instances, "delete", "stop an instance, take a final backup, and remove it with its disks")
    .argument("<instance>", INSTANCE_HELP)
    .option(
      "--force",
      "delete it even if it has disks, or its host is unreachable; that host then keeps its data",
    )
    .option("--no-backup", "skip the final backup; the data since the last backup is lost permanently")
    .action(async (instance: string, options: ForceOptions & { readonly backup: boolean }) => {
      const { force, yes, backup } = options;
      const target = await targetOf(options);
      const { name, uuid, host, status } = await fetchInstance(target, instance);
      if (isHostDown(status) && !force)
        throw new CliError(
          `the instance's host ${escapeControls(host ?? "")} is unreachable; use --force to delete the instance anyway`,
        );
      const request = nativeRequest("DELETE /instances/:instance", {
        instance: uuid,
        query: backup ? {} : { backup },
      });
      // The dry run of an instance whose host is down needs force too.
      const isAccepted = await reviewLosses(target, options, {
        ...forcedIf(force === true, request),
        force: yes,
      });
      const job = await runJob(target, forcedIf(isAccepted || force === true, request));
      print(options, job, () => `deleted instance ${escapeControls(name)}`);
    });

  clientCommand(
    instances,
    "rebuild",
    "replace an instance's lost disks with empty ones; moves the instance if its host is unreachable",
  )
    .argument("<instance>", INSTANCE_HELP)
    .option("--to <host>", "destination host (default: the host with the most free capacity)")
    .option("--force", "accept that the lost disks are given up")
    .action(async (instance: string, options: ForceOptions & { readonly to?: string }) => {
      const { to, force } = options;
      const target = await targetOf(options);
      const request = nativeRequest("POST /instances/:instance/rebuild", { instance, body: { to } });
      const { status, state: desired } = await fetchInstance(target, instance);
      if (status === "running")
        throw new CliError(`instance ${instance} is running, so it has no lost disks to rebuild`);
      // A refusal by the API would come after the stop.
      if (!(await reviewLosses(target, options, { ...request, force: force ?? options.yes })))
        throw new CliError(
          `this would replace the lost disks of ${instance} with empty ones; use --force to confirm`,
        );
      // The stop job fails because of the missing disks, but still stops the instance.
      if (desired === "up")
        await runJob(target, nativeRequest("POST /instances/:instance/stop", { instance })).catch(
          () => undefined,
        );
      const job = await runJob(target, forcedIf(true, request));
      if (desired === "up")
        await runJob(target, nativeRequest("POST /instances/:instance/start", { instance }));
      const location = await locationText(target, instance);
      print(options, job, () => location);
    });

  for (const [name, description] of MOVES) {
    const command = clientCommand(instances, name, description)
      .argument("<instance>", INSTANCE_HELP)
      .option("--to <host>", "destination host (default: the host with the most free capacity)")
      .action(async (instance: string, options: ConnectionOptions & MoveOptions) => {
        const { to, evenIfBehind } = options;
        const target = await targetOf(options);
        const body = { to, even_if_behind: evenIfBehind };
        const job = await runRiskyOperation(
          target,
          options,
          nativeRequest(`POST /instances/:instance/${name}`, { instance, body }),
        );
        const location = await locationText(target, instance);
        print(options, job, () => location);
      });
    if (name === "move")
      command.option(
        "--even-if-behind",
        "if the instance's host is unreachable, fail over to an outdated disk replica and lose the missing writes",
      );
  }

  consoleCommand(instances);
  execCommand(instances);
  instanceChangeCommands(instances);
  instanceBackupCommands(instances);
  diskCommands(instances);
}

interface MoveOptions {
  readonly to?: string;
  readonly evenIfBehind?: true;
}

const MOVES = [
  ["move", "stop an instance and move it to another host"],
  ["migrate", "live-migrate a running VM to another host"],
] as const;

async function readOsParams({ param, sshKey, userData }: CreateOptions): Promise<Record<string, string>> {
  const warn = (text: string): void => printError(`warning: ${text}`);
  return {
    ...param,
    ...(sshKey !== undefined && { ssh_key: await readPublicKeys(sshKey, warn) }),
    ...(userData !== undefined && { user_data: await readUserData(userData, warn) }),
  };
}

function toBody(name: string, details: CreateOptions): NewInstance {
  const { image, memory, vcpus, disk, network, bridge, param, stopped } = details;
  return {
    name,
    image,
    from: details.from,
    memory: memory && requireSize(memory),
    vcpus,
    disks: disk?.map(requireSize),
    nics: (network ?? bridge) === undefined ? undefined : [{ network, link: bridge }],
    disk_template: details.diskTemplate,
    disk_format: details.diskFormat,
    host: details.on,
    replica_host: details.replicaOn,
    params: param,
    env: details.env,
    hvparams: details.hvparam,
    backup_interval_h: details.backupEvery,
    tags: details.tag,
    state: stopped ? "down" : "up",
  };
}

async function locationText(target: Target, instance: string): Promise<string> {
  const { host, status } = await fetchInstance(target, instance);
  // Only an unfenced instance stays on a silent host after a successful move.
  if (status === "ERROR_nodedown")
    return `the host of instance ${escapeControls(instance)} does not respond, so a new instance replaces it`;
  return `instance ${escapeControls(instance)} is now on ${escapeControls(host ?? "no host")}`;
}

async function earlyExitNote(target: Target, instance: string): Promise<string> {
  const { status, last_exit: end, problem } = await fetchInstance(target, instance);
  if (status === "running") return "";
  if (end === null) return problem ? `, but ${escapeControls(problem)}` : "";
  return `, but it is no longer running: ${escapeControls([end.reason, ...end.output.slice(-1)].join(": "))}`;
}

function hostIn({ operations }: Job): string {
  const result = operations[0]?.result;
  return Array.isArray(result) ? result.join(", ") : "its host";
}

function instancesTable(
  instances: readonly InstanceSummary[],
  used: ReadonlyMap<string, Usage | null>,
): string {
  if (instances.length === 0)
    return "no instances; create one with `muster instances create NAME --image IMAGE`";
  return table(
    ["INSTANCE", "STATUS", "HOST", "IMAGE", "MEMORY", "VCPUS", "ADDRESS", ...USAGE_HEAD],
    instances.map((one) => [
      one.name,
      instanceStatusWord(one),
      one.host ?? "-",
      one.image,
      bytes(one.memory_mb * MIB),
      String(one.vcpus),
      one.addresses.join(", ") || (one.host === null || one.port === null ? "-" : `${one.host}:${one.port}`),
      ...usageCells(used.get(one.uuid) ?? null),
    ]),
  );
}

function instanceTable(one: InstanceDetail, usageReport: UsageOfInstance | null): string {
  const { replica, last_exit: end } = one;
  const assignments = (values: Readonly<Record<string, unknown>>): string =>
    Object.entries(values)
      .map(([name, value]) => `${name}=${typeof value === "string" ? value : JSON.stringify(value)}`)
      .join(" ");
  const ifSet = (label: string, text: string | number | null) =>
    text === null || text === "" ? [] : [[label, String(text)]];
  return keyValueTable([
    ["instance", one.name],
    ["uuid", one.uuid],
    ["status", instanceStatusWord(one)],
    ...ifSet("problem", one.problem),
    ["host", one.host ?? "-"],
    ...ifSet("port", one.port),
    ...ifSet("https", one.https_host ?? null),
    ...ifSet("publish", one.publish?.join(", ") ?? null),
    ...ifSet("health check", one.health_check ?? null),
    ["image", one.image],
    ["memory", bytes(one.memory_mb * MIB)],
    ["vcpus", String(one.vcpus)],
    ...ifSet("CPU model", one.cpu_model),
    ["disks", one.disks_mb.map((size) => bytes(size * MIB)).join(", ") || "-"],
    ["disk template", one.disk_template],
    ...ifSet("volumes", one.volumes?.map((mount) => describeMount(mount.volume, mount)).join(", ") ?? null),
    ...ifSet(
      "replica",
      replica &&
        `on ${replica.host ?? "a host that has left"}, ${replica.is_current ? "up to date" : "behind"}`,
    ),
    ...ifSet("backups", one.backup_interval_h && `every ${one.backup_interval_h} h`),
    ["NICs", one.nics.map(({ mac, ip }) => `${mac} ${ip ?? ""}`.trim()).join(", ") || "-"],
    ["parameters", assignments(one.params) || "-"],
    ...ifSet("variables", assignments(one.env)),
    ...ifSet("hvparams", assignments(one.hvparams)),
    ["tags", one.tags.join(", ") || "-"],
    ...usageRows(usageReport),
    ...ifSet("last exit", end && `${new Date(end.at_ms).toISOString()} ${end.reason}`),
    ...(end?.output ?? []).map((line) => ["", line]),
  ]);
}

function isHostDown(status: string): boolean {
  return status === "ERROR_nodedown" || status === "ERROR_nodeoffline";
}
