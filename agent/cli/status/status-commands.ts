import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { EXIT } from "#agent/cli/output/exit-codes.ts";
import { formatTime } from "#agent/cli/output/format-table.ts";
import { printLine } from "#agent/cli/output/terminal-output.ts";
import { fetchShardingStatus } from "#agent/cli/sharding/sharding-status.ts";
import type { ShardingStatus } from "#shared/contract/databases.ts";
import type { Overview } from "#shared/contract/issues-and-diagnostics.ts";
import type { AgentStatus } from "#shared/contract/native-api.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { agentTable, readStatus, readStatusWithOverdueBackups, statusTable } from "./agent-status.ts";
import { bucketsText, hostsText, issuesText, formatHostState } from "./format-issues.ts";

const WATCH_INTERVAL_MS = 2000;
const CLEAR = "\u001b[H\u001b[2J";

export function statusCommands(program: Command): void {
  clientCommand(program, "status", "show cluster health, and how to fix any issues")
    .option("--all", "show all hosts and issues instead of a shortened list")
    .option("--check", `exit with code ${EXIT.unhealthy} if there are any issues that are not advisory`)
    .action(async (options: ConnectionOptions & { readonly all?: true; readonly check?: true }) => {
      const target = await targetOf(options);
      const overview = await readOverview(target);
      // Listing overdue backups queries every database host, so skip it when the printed issue list covers them.
      const { status, late } =
        options.json === true
          ? await readStatusWithOverdueBackups(target)
          : { status: await readStatus(target), late: [] };
      const { hosts, issues } = overview;
      const sharding = overview.sharded === true ? await readSharding(target) : null;
      print(options, { ...status, late_databases: late, hosts, issues, ...(sharding && { sharding }) }, () =>
        screenText(status, overview, sharding, options),
      );
      if (options.check === true && (status.cluster === null || issues.some(({ advisory }) => !advisory)))
        process.exitCode = EXIT.unhealthy;
    });

  clientCommand(program, "watch", "show the status, and keep it up to date until Ctrl-C").action(
    async (options: ConnectionOptions) => watch(await targetOf(options), options.json === true),
  );
}

/** Returns the cluster overview, with the advisories among its issues. */
export async function readOverview(target: Target): Promise<Overview> {
  const { advice = [], ...overview } = await callApi(target, "GET /overview");
  return { ...overview, issues: [...overview.issues, ...advice] };
}

/** Returns null unless the cluster uses vshard. A failure must not hide the rest of the status. */
async function readSharding(target: Target): Promise<ShardingStatus | null> {
  try {
    const sharding = await fetchShardingStatus(target);
    return sharding?.uses_vshard === true ? sharding : null;
  } catch (error) {
    if (error instanceof CliError) return null;
    throw error;
  }
}

/** Formats the status with issues last, so that they stay visible when the terminal scrolls. */
function screenText(
  status: AgentStatus,
  overview: Overview,
  sharding: ShardingStatus | null,
  display: { readonly all?: boolean },
): string {
  if (status.cluster === null) return statusTable(status);
  const { hosts, issues } = overview;
  return [
    agentTable(status, hosts),
    hostsText(hosts, issues, display),
    ...(sharding === null ? [] : [bucketsText(sharding, display)]),
    issuesText(overview, display),
  ].join("\n\n");
}

/**
 * Polls the cluster status. A terminal is redrawn; a pipe gets output only when an issue, role or host state changes.
 * Keeps polling while the agent restarts.
 */
async function watch(target: Target, asJson: boolean): Promise<void> {
  const { deadlineMs = Infinity, ...withoutDeadline } = target;
  const redraws = process.stdout.isTTY && !asJson;
  let before: string | null = null;
  for (
    ;
    Date.now() < deadlineMs;
    await sleep(Math.min(WATCH_INTERVAL_MS, Math.max(0, deadlineMs - Date.now())))
  ) {
    const frame: Frame = await frameOf(withoutDeadline).catch((error: unknown) => {
      if (before === null || !(error instanceof CliError)) throw error;
      const { message } = error;
      return { changeKey: message, value: { error: message }, text: escapeControls(message) };
    });
    if (!redraws && frame.changeKey === before) continue;
    before = frame.changeKey;
    const text = `${formatTime(Date.now())}\n${frame.text}`;
    if (redraws) process.stdout.write(CLEAR);
    printLine(asJson ? JSON.stringify(frame.value) : redraws ? truncateToTerminal(text) : `${text}\n`);
  }
}

interface Frame {
  readonly changeKey: string;
  readonly value: object;
  readonly text: string;
}

/** Builds one frame of `muster watch`. Issues come first, because the view cannot be scrolled. */
async function frameOf(target: Target): Promise<Frame> {
  const [status, overview] = await Promise.all([readStatus(target), readOverview(target)]);
  const { hosts, issues } = overview;
  const changeKey = [
    issues.map(({ kind, subject }) => [kind, subject]),
    hosts.map((host) => [host.name, host.role, formatHostState(host)]),
  ];
  const parts = status.cluster === null ? [] : [issuesText(overview), hostsText(hosts, issues)];
  return {
    changeKey: JSON.stringify(changeKey),
    value: overview,
    text: [...parts, agentTable(status, hosts)].join("\n\n"),
  };
}

function truncateToTerminal(text: string): string {
  const { rows } = process.stdout;
  return rows > 2 ? text.split("\n", rows - 2).join("\n") : text;
}
