import { Argument, type Command } from "commander";

import { callApi, CliError, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses } from "#agent/cli/command/confirm-data-loss.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { failureOf, followJob, runJob } from "#agent/cli/command/jobs.ts";
import { bytes, keyValueTable } from "#agent/cli/output/format-table.ts";
import { formatClockOffset, issuesText, formatHostState } from "#agent/cli/status/format-issues.ts";
import { readOverview } from "#agent/cli/status/status-commands.ts";
import { quorumWarning } from "#shared/contract/drain-warning.ts";
import type { HostRow, Overview } from "#shared/contract/issues-and-diagnostics.ts";
import { DrainReport } from "#shared/contract/jobs.ts";
import type { Host } from "#shared/contract/native-api.ts";
import { nativeRequest, type BodyOf } from "#shared/contract/native-request.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatDuration, cliNameOrId } from "#shared/lib/human-readable-format.ts";

const HOST_HELP = "host name, peer ID, UUID or uid";

type Role = BodyOf<"PUT /hosts/:name/role">["role"];

export function hostCommands(program: Command): void {
  clientCommand(program, "host", "show a host's resources, workloads and issues")
    .argument("<host>", HOST_HELP)
    .action(async (text: string, options: ConnectionOptions) => {
      const { host, row, overview } = await inspectHost(await targetOf(options), text);
      const issues = overview.issues.filter(({ hosts }) => hosts.includes(host.name));
      const issueReport = issuesText({ ...overview, issues, more: 0 }, { all: true });
      print(options, { ...host, ...row, issues }, () => `${hostText(host, row)}\n\n${issueReport}`);
    });

  clientCommand(program, "drain", "move leadership, primaries and instances off a host")
    .argument("<host>", HOST_HELP)
    .option("--keep-instances", "leave existing instances on the host, but place no new ones there")
    .action(async (text: string, options: ConnectionOptions & { readonly keepInstances?: true }) => {
      const target = await targetOf(options);
      const { host, overview } = await inspectHost(target, text);
      const body = { keep_instances: options.keepInstances === true };
      const request = nativeRequest("POST /hosts/:name/drain", { name: pathName(host), body });
      await reviewLosses(target, options, request);
      const { job, leader } = await sendRequest(target, request);
      const { done, left } = await waitForDrain(target, job);
      if (leader !== undefined) done.unshift(`${leader} is now the leader`);
      const warning = quorumWarning(overview.hosts, host.name);
      if (warning !== null) done.push(`warning: ${warning}`);
      const typed = cliNameOrId(host.name, host.peer);
      const last = `${host.name} is drained; run \`muster undrain ${typed}\` to return it to service`;
      print(options, { drained: host.name, done, left }, () =>
        [...done, last].map(escapeControls).join("\n"),
      );
      if (left.length > 0) throw new CliError(`${host.name} still has workloads: ${left.join("; ")}`);
    });

  clientCommand(program, "undrain", "return a host to service; workloads do not move back")
    .argument("<host>", HOST_HELP)
    .action(async (text: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const { host, row } = await inspectHost(target, text);
      // Skip a host that is already in service: setting its role to `regular` would remove its vote.
      if (row.out_of_service !== null) await runJob(target, roleRequest(host, "regular"));
      print(options, { in_service: host.name }, () => `${escapeControls(host.name)} is in service`);
    });

  clientCommand(program, "address", "change a host's cluster address, which restarts its database replicas")
    .argument("<host>", HOST_HELP)
    .argument("<address>", "an IP address of that host, which all other hosts can reach")
    .action(async (text: string, addr: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const name = pathName(await readHost(target, text));
      const member = await callApi(target, "PATCH /members/:name", { name, body: { addr } });
      print(options, member, () => escapeControls(`${member.name} has the address ${member.addr}`));
    });

  clientCommand(program, "role", "set whether a host may vote, or mark it offline")
    .argument("<host>", HOST_HELP)
    .addArgument(
      new Argument(
        "<role>",
        "candidate: may be chosen as a voter; regular: never votes; offline: intentionally shut down",
      ).choices(["candidate", "regular", "offline"]),
    )
    .action(async (text: string, role: Role, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const host = await readHost(target, text);
      await runJob(target, roleRequest(host, role));
      print(options, { host: host.name, role }, () => `${escapeControls(host.name)} has the role ${role}`);
    });
}

function readHost(target: Target, text: string): Promise<Host> {
  return callApi(target, "GET /hosts/:name", { name: text });
}

async function inspectHost(
  target: Target,
  text: string,
): Promise<{ host: Host; row: HostRow; overview: Overview }> {
  const [host, overview] = await Promise.all([readHost(target, text), readOverview(target)]);
  const row = overview.hosts.find(({ name }) => name === host.name);
  if (row === undefined) throw new CliError(`${host.name} is not in a cluster; see \`muster status\``);
  return { host, row, overview };
}

/** The audit log shows the path, so it has the name, unless that could be another host's uid. */
function pathName({ name, peer }: Host): string {
  return /^\d+$/.test(name) ? peer : name;
}

function roleRequest(host: Host, role: Role) {
  return nativeRequest("PUT /hosts/:name/role", { name: pathName(host), body: { role } });
}

/** A drain has no report if it was canceled. */
async function waitForDrain(target: Target, id: number): Promise<DrainReport> {
  const job = await followJob(target, id);
  const report = validOrNull(DrainReport, job.operations[0]?.result);
  return report ?? { done: [], left: job.status === "success" ? [] : [failureOf(job)] };
}

function hostText({ name, member, facts, rtt_ms: rtt, last_seen_ms_ago: seen }: Host, row: HostRow): string {
  const lastSeenText =
    row.liveness === "alive" || seen === null ? "" : `, last seen ${formatDuration(seen)} ago`;
  const databases = row.databases.map((one) => `${one.name}${one.takes_writes ? " (primary)" : ""}`);
  const disks = new Map((facts?.live.storage ?? []).map((one) => [one.mount_point ?? one.path, one]));
  const factRows: (readonly [string, string])[] =
    facts === null
      ? []
      : [
          ["OS", `${facts.static.os.version}, up for ${formatDuration(facts.live.uptime_s * 1000)}`],
          [
            "cores",
            `${facts.static.cpu.cores}, load ${facts.live.load.map((one) => one.toFixed(2)).join(" ")}`,
          ],
          ["memory", `${bytes(facts.live.memory_free)} of ${bytes(facts.static.memory_total)} free`],
          ...[...disks].map(
            ([at, { free, size }]) => ["disk", `${bytes(free)} of ${bytes(size)} free at ${at}`] as const,
          ),
        ];
  return keyValueTable([
    ["host", `${name}, uid ${member?.uid ?? "-"}, muster ${row.software_version}`],
    ["state", formatHostState(row) + lastSeenText],
    ["role", row.role],
    ["address", member?.addr ?? "-"],
    ["rack", member?.rack_id ?? "-"],
    ["group", member?.group ?? "-"],
    ["API", member?.api_urls.join(" ") ?? "-"],
    ...factRows,
    ["clock", formatClockOffset(row.clock_offset_ms)],
    ["round trip", rtt === null ? "-" : `${rtt.toFixed(1)} ms`],
    ["lag", row.lag === null ? "-" : `${row.lag} log entries`],
    ["databases", databases.join(", ") || "none"],
    ["instances", row.instances.join(", ") || "none"],
  ]);
}
