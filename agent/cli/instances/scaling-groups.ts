import { Option, type Command } from "commander";

import {
  call,
  callApi,
  CliError,
  responseError,
  sendRequest,
  type Target,
} from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  parseVcpus,
  listOption,
  print,
  readAssignment,
  requireSize,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { NoWaitExit, runJob, waitForJobSuccess } from "#agent/cli/command/jobs.ts";
import { imageName } from "#agent/cli/images/images.ts";
import { keyValueTable, table } from "#agent/cli/output/format-table.ts";
import {
  forcedIf,
  nativeRequest,
  type EndpointReturning,
  type NativeRequest,
} from "#shared/contract/native-request.ts";
import { policiesWith, type Policies } from "#shared/contract/scaling-group-policies.ts";
import type { ScalingGroupDetail } from "#shared/contract/scaling-groups.ts";
import { shownGroupStatus, shownGroupInstanceStatus } from "#shared/contract/status-words.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { isRecord } from "#shared/lib/json.ts";

import { patchAsManifest } from "./instance-changes.ts";
import { releasesCommand } from "./releases.ts";
import { certificatesOfSite } from "./certificates.ts";

const GROUP_HELP = "scaling group name or ID";
const size = wholeNumber(0, 1000);
const releaseNumber = wholeNumber(1, 1_000_000_000);

/** A request that starts a job on a scaling group. */
type GroupRequest = NativeRequest<EndpointReturning<{ job: number; id: string; action: string }>>;

interface CreateOptions extends GroupOptions {
  readonly size: number;
  readonly min?: number;
  readonly max?: number;
}

interface GroupOptions {
  readonly port?: number;
  readonly healthPath?: string;
  readonly startTimeout?: number;
  readonly drainTimeout?: number;
  readonly heal?: true;
  readonly exclusive?: boolean;
  readonly restart?: "always" | "on-failure";
  readonly autoReplace?: boolean;
  readonly image?: string;
  readonly memory?: string;
  readonly vcpus?: number;
  readonly env?: Readonly<Record<string, string>>;
}

interface UpdateOptions extends GroupOptions {
  readonly unset?: readonly string[];
  readonly force?: true;
}

const IMAGE_HELP = "image that the instances run; see `muster images`";
const FORCE_HELP = "accept that the instances' disks are replaced with empty ones";

function withGroupOptions(command: Command): Command {
  return command
    .option(
      "--port <port>",
      "serve the group over HTTP on this port of the load balancer hosts",
      wholeNumber(1, 65_535),
    )
    .option("--health-path <path>", "path at which a healthy instance returns 2xx or 3xx, such as /health")
    .option(
      "--start-timeout <s>",
      "seconds in which a new instance must become healthy (default: 60)",
      wholeNumber(1, 3000),
    )
    .option(
      "--drain-timeout <s>",
      "seconds that an instance's requests may take before it stops (default: 60)",
      wholeNumber(0, 86_400),
    )
    .option("--heal", "also replace crashed instances that have disks, with empty ones")
    .option("--exclusive", "stop instances on a host without quorum, so that none runs beside its successor")
    .addOption(
      new Option("--restart <policy>", "with on-failure, an instance that exits with 0 stays down").choices([
        "always",
        "on-failure",
      ]),
    )
    .option("--auto-replace", "replace instances that keep failing or crowd a host (default)")
    .option("--no-auto-replace", "leave such instances alone")
    .option("--memory <size>", "memory per instance, such as 512M")
    .option("--vcpus <n>", "CPUs to reserve per instance, and the limit, such as 2 or 0.25", parseVcpus)
    .option("--env <name=value>", "environment variable; repeatable", readAssignment);
}

/** Returns the fields of a group that the options set. `--heal` adds to its `policies`. */
function fieldsOf(options: GroupOptions, policies: Policies) {
  const { image, memory, vcpus, port, healthPath: health, startTimeout, drainTimeout, heal } = options;
  const hasTimeouts = (startTimeout ?? drainTimeout) !== undefined;
  return {
    image,
    memory: memory && requireSize(memory),
    vcpus,
    port,
    health,
    exclusive: options.exclusive,
    restart: options.restart,
    auto_replace: options.autoReplace,
    update: hasTimeouts ? { start_timeout_s: startTimeout, drain_timeout_s: drainTimeout } : undefined,
    policies: heal && policiesWith(policies, { heal }),
  };
}

/** Registers `muster scaling-groups` and its subcommands. Other policies are set by a manifest, receivers by the OpenStack CLI. */
export function scalingGroupCommands(program: Command): void {
  const scalingGroups = program.command("scaling-groups").description("manage groups of identical instances");

  defaultCommand(scalingGroups, "list", "list the scaling groups").action(
    async (options: ConnectionOptions) => {
      const target = await targetOf(options);
      const clusters = options.json && (await readSenlin(target, "clusters", "/clusters"));
      if (clusters) return print(options, clusters, () => "");
      const { elastic_clusters: groups } = await callApi(target, "GET /elastic-clusters");
      const rows = groups.map((one) => {
        const { word, reason } = shownGroupStatus(one);
        return [one.name, word, String(one.running_count), String(one.size), reason];
      });
      print(options, groups, () =>
        rows.length === 0
          ? "no scaling groups; create one with `muster scaling-groups create NAME --image IMAGE`"
          : tableWithReasons(["GROUP", "STATUS", "RUNNING", "DESIRED"], rows),
      );
    },
  );

  clientCommand(scalingGroups, "show", "show a scaling group and its instances")
    .argument("<group>", GROUP_HELP)
    .action(async (group: string, options: ConnectionOptions) =>
      show(await targetOf(options), group, options),
    );

  withGroupOptions(
    clientCommand(
      scalingGroups,
      "create",
      "create a scaling group, and wait until its instances are healthy",
    ),
  )
    .argument("<name>")
    .requiredOption("--image <name>", IMAGE_HELP, imageName)
    .option("--size <n>", "number of instances", size, 1)
    .option("--min <n>", "minimum number of instances", size)
    .option("--max <n>", "maximum number of instances", size)
    .action(async (name: string, options: ConnectionOptions & CreateOptions) => {
      const { size: count, env, min, max } = options;
      const target = await targetOf(options);
      const body = { name, ...fieldsOf(options, {}), size: count, env, min, max };
      const id = await run(target, nativeRequest("POST /elastic-clusters", { body }));
      await show(target, id, options);
    });

  withGroupOptions(
    clientCommand(scalingGroups, "update", "roll out a change batch by batch, and undo it if it fails"),
  )
    .argument("<group>", GROUP_HELP)
    .option("--image <name>", IMAGE_HELP, imageName)
    .option("--no-exclusive", "keep instances running on a host without quorum")
    .addOption(listOption("--unset <names>", "environment variables to remove"))
    .option("--force", FORCE_HELP)
    .action(async (text: string, options: ConnectionOptions & UpdateOptions) => {
      const { unset = [] } = options;
      const target = await targetOf(options);
      const { id, spec } = await fetchGroup(target, text);
      const kept = Object.entries(spec["env"] ?? {}).filter(([name]) => !unset.includes(name));
      const change = nativeRequest("PATCH /elastic-clusters/:id", {
        id,
        body: {
          ...fieldsOf(options, spec["policies"] as Policies),
          env: (options.env ?? options.unset) && { ...Object.fromEntries(kept), ...options.env },
        },
      });
      await patchAsManifest(target, options, change);
      await show(target, id, options);
    });

  releasesCommand(scalingGroups);

  clientCommand(scalingGroups, "rollback", "undo the last update, or an unfinished one")
    .argument("<group>", GROUP_HELP)
    .option("--to <release>", "return to this release of `muster scaling-groups releases`", releaseNumber)
    .option("--force", FORCE_HELP)
    .action(async (id: string, options: ConnectionOptions & { to?: number }) => {
      const { to } = options;
      const target = await targetOf(options);
      const request = nativeRequest("POST /elastic-clusters/:id/rollback", {
        id,
        ...(to && { body: { to } }),
      });
      await runReviewed(target, request, options, { promptsInDoubt: true });
    });

  clientCommand(scalingGroups, "restart", "restart the instances batch by batch, with the current secrets")
    .argument("<group>", GROUP_HELP)
    .action((group: string, options: ConnectionOptions) =>
      runAction(nativeRequest("POST /elastic-clusters/:id/restart", { id: group }), options),
    );

  clientCommand(scalingGroups, "resize", "change the number of instances in a scaling group")
    .argument("<group>", GROUP_HELP)
    .argument("<size>", "desired number of instances", size)
    .option("--force", "accept that the surplus instances are deleted with their disks")
    .action((group: string, count: number, options: ConnectionOptions) =>
      runAction(
        nativeRequest("POST /elastic-clusters/:id/resize", { id: group, body: { size: count } }),
        options,
      ),
    );

  clientCommand(scalingGroups, "start", "let a scaling group run in a rehearsal, or without its lost data")
    .argument("<group>", GROUP_HELP)
    .option("--without-data", "stop waiting for data that a recovery has not brought back")
    .action(async (id: string, options: ConnectionOptions & { withoutData?: true }) => {
      const target = await targetOf(options);
      const body = { without_data: options.withoutData ?? false };
      await runJob(target, nativeRequest("POST /elastic-clusters/:id/start", { id, body }));
      await show(target, id, options);
    });

  clientCommand(scalingGroups, "recover", "replace failed instances and create missing ones")
    .argument("<group>", GROUP_HELP)
    .option("--force", FORCE_HELP)
    .action((group: string, options: ConnectionOptions) =>
      runAction(nativeRequest("POST /elastic-clusters/:id/recover", { id: group }), options),
    );

  clientCommand(scalingGroups, "delete", "delete a scaling group with all its instances and their disks")
    .argument("<group>", GROUP_HELP)
    .option("--force", "confirm the operation without a prompt")
    .action(async (text: string, options: ForceOptions) => {
      const target = await targetOf(options);
      const { id, name, instance_count: count } = await fetchGroup(target, text);
      const request = nativeRequest("DELETE /elastic-clusters/:id", { id });
      if (!(await reviewLosses(target, options, { ...request, force: options.force ?? options.yes })))
        throw new CliError(
          `this would delete scaling group ${name} with its instances (${count}) and their disks; use --force to confirm`,
        );
      await run(target, forcedIf(true, request));
      print(options, { deleted: name }, () => `deleted scaling group ${escapeControls(name)}`);
    });
}

/** Runs a job on a scaling group, and returns the group's ID. */
async function run(target: Target, request: GroupRequest): Promise<string> {
  const { job, id, action } = await sendRequest(target, request);
  if (target.waitsForJobs === false)
    throw new NoWaitExit(
      { action, job },
      "request submitted; run `muster scaling-groups` to check its progress",
    );
  await waitForJobSuccess(target, job);
  return id;
}

async function runAction(request: GroupRequest, options: ForceOptions): Promise<void> {
  await runReviewed(await targetOf(options), request, options);
}

async function runReviewed(
  target: Target,
  request: GroupRequest,
  options: ForceOptions,
  { promptsInDoubt = false } = {},
): Promise<void> {
  const isAccepted = await reviewLosses(target, options, {
    ...request,
    force: options.force,
    promptsInDoubt,
  });
  await show(target, await run(target, forcedIf(isAccepted, request)), options);
}

async function show(target: Target, text: string, options: ConnectionOptions): Promise<void> {
  const group = await fetchGroup(target, text);
  const { id, name, instances, min, max, addresses } = group;
  const nodes = options.json && (await readSenlin(target, "nodes", `/nodes?cluster_id=${id}`));
  if (nodes)
    return print(options, { ...(await readSenlin(target, "cluster", `/clusters/${id}`)), nodes }, () => "");
  const status = shownGroupStatus(group);
  const head = keyValueTable([
    ["scaling group", name],
    ["status", [status.word, status.reason].filter(Boolean).join(": ")],
    [
      "instances",
      `${group.running_count} of ${group.size} running${min === 0 ? "" : `; at least ${min}`}${max === null ? "" : `; at most ${max}`}`,
    ],
    ...[group.health_check ?? group.health].flatMap((check) => (check ? [["health check", check]] : [])),
    ...(group.https_host ? [["https", group.https_host]] : []),
    ...(group.publish ? [["publish", group.publish.join(", ")]] : []),
    ...(group.exclusive ? [["exclusive", "yes"]] : []),
    ...(group.restart === "on-failure" ? [["restart", group.restart]] : []),
    ...(group.auto_replace === false ? [["auto-replace", "no"]] : []),
    ...(addresses.length === 0 ? [] : [["load balancers", formatNameList(addresses)]]),
  ]);
  const rows = instances.map((one) => {
    const { word, reason } = shownGroupInstanceStatus(one);
    const cells = [one.image, one.host, one.address].map((cell) => cell ?? "-");
    return [one.observed?.name ?? one.name, word, ...cells, reason];
  });
  const instanceTable = tableWithReasons(["INSTANCE", "STATUS", "IMAGE", "HOST", "ADDRESS"], rows);
  const certificates = group.https_host ? await certificatesOfSite(target, name) : [];
  print(options, group, () =>
    [head, ...certificates, ...(rows.length === 0 ? [] : [instanceTable])].join("\n\n"),
  );
}

/** Each row ends in a reason. That column gets a heading only if it is not empty. */
function tableWithReasons(head: readonly string[], rows: readonly (readonly string[])[]): string {
  return table([...head, rows.some((row) => row.at(-1) !== "") ? "REASON" : ""], rows);
}

function fetchGroup(target: Target, text: string): Promise<ScalingGroupDetail> {
  return callApi(target, "GET /elastic-clusters/:id", { id: text });
}

/** With `--json`, these commands print the Senlin API's objects, on which users' scripts rely. Null for a deployer, who gets the native ones. */
async function readSenlin(target: Target, field: string, below: string): Promise<object | null> {
  const path = `/clustering/v1${below}`;
  const response = await call(target, "GET", path, undefined, {
    headers: { "openstack-api-version": "clustering 1.14" },
  });
  if (response.status === 200 && isRecord(response.json)) return response.json[field] as object;
  if (response.status === 403) return null;
  throw responseError(target, "GET", path, response);
}
