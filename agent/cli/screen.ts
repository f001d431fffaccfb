import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { Overview } from "#shared/contract/issues.ts";
import type { AgentStatus } from "#shared/contract/native.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { visible } from "#shared/lib/visible.ts";

import { call, NoAnswer, refusedBy, type Target } from "./client.ts";
import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { EXIT } from "./exit-codes.ts";
import { hostsText, issuesText, stateOf } from "./issues-text.ts";
import { agentTable, readStatus, readStatusAndLate, statusTable } from "./status.ts";
import { say } from "./terminal.ts";

const PATH = "/muster/v1/overview";
const WATCH_EVERY_MS = 2000;
const CLEAR = "\u001b[H\u001b[2J";

/** Registers `muster status` and `muster watch`. */
export function screenCommands(program: Command): void {
  connecting(
    program.command("status").description("tell whether the cluster is well, and if not, what to do"),
  )
    .option("--all", "every host and every issue, however many there are")
    .option("--check", `exit code ${EXIT.unwell} when anything is wrong`)
    .action(async (options: Connection & { readonly all?: true; readonly check?: true }) => {
      const target = await targetOf(options);
      const overview = await readOverview(target);
      if (overview === null && options.check === true) throw tooOld(target);
      // Listing overdue backups queries every database host, so skip it when the printed issue list covers them.
      const needsLate = options.json === true || overview === null;
      const { status, late } = needsLate
        ? await readStatusAndLate(target)
        : { status: await readStatus(target), late: [] };
      const { hosts = null, issues = null } = overview ?? {};
      print(options, { ...status, late_databases: late, hosts, issues }, () =>
        overview === null ? statusTable(status, late) : screenText(status, overview, options),
      );
      if (options.check === true && (status.cluster === null || issues?.length !== 0))
        process.exitCode = EXIT.unwell;
    });

  connecting(
    program.command("watch").description("show the status, and keep it up to date until Ctrl-C"),
  ).action(async (options: Connection) => watch(await targetOf(options), options.json === true));
}

/** Returns the cluster overview, or null if the agent is too old to provide one. */
async function readOverview(target: Target): Promise<Overview | null> {
  const answer = await call(target, "GET", PATH);
  if (answer.status === 404) return null;
  const overview = answer.status === 200 ? checked(Overview, answer.json) : null;
  if (overview === null) throw refusedBy(target, "GET", PATH, answer);
  return overview;
}

export async function demandOverview(target: Target): Promise<Overview> {
  const overview = await readOverview(target);
  if (overview === null) throw tooOld(target);
  return overview;
}

function tooOld({ url }: Target): NoAnswer {
  return new NoAnswer(`the agent at ${url} is too old for that; upgrade it, or name another one with --url`);
}

/** Formats the status with issues last, so that they stay visible when the terminal scrolls. */
function screenText(status: AgentStatus, overview: Overview, shown: { readonly all?: boolean }): string {
  if (status.cluster === null) return statusTable(status);
  const { hosts, issues } = overview;
  return [agentTable(status, hosts), hostsText(hosts, issues, shown), issuesText(overview, shown)].join(
    "\n\n",
  );
}

/**
 * Polls the cluster status. A terminal is redrawn; a pipe gets output only when an issue, role or host state changes.
 * Keeps polling while the agent restarts.
 */
async function watch(target: Target, asJson: boolean): Promise<void> {
  const { untilMs = Infinity, ...patient } = target;
  const isDrawn = process.stdout.isTTY && !asJson;
  let before: string | null = null;
  for (; Date.now() < untilMs; await sleep(Math.min(WATCH_EVERY_MS, Math.max(0, untilMs - Date.now())))) {
    const now: Frame = await frameOf(patient).catch((error: unknown) => {
      if (before === null || !(error instanceof NoAnswer)) throw error;
      const { message } = error;
      return { gist: message, value: { error: message }, text: visible(message) };
    });
    if (!isDrawn && now.gist === before) continue;
    before = now.gist;
    const text = `${isoSeconds(epochMs(Date.now()))}\n${now.text}`;
    if (isDrawn) process.stdout.write(CLEAR);
    say(asJson ? JSON.stringify(now.value) : isDrawn ? fitted(text) : `${text}\n`);
  }
}

interface Frame {
  readonly gist: string;
  readonly value: object;
  readonly text: string;
}

/** Builds one frame of `muster watch`. Issues come first, because the view cannot be scrolled. */
async function frameOf(target: Target): Promise<Frame> {
  const [status, overview] = await Promise.all([readStatus(target), demandOverview(target)]);
  const { hosts, issues } = overview;
  const gist = [
    issues.map(({ kind, subject }) => [kind, subject]),
    hosts.map((host) => [host.name, host.role, stateOf(host)]),
  ];
  const parts = status.cluster === null ? [] : [issuesText(overview), hostsText(hosts, issues)];
  return {
    gist: JSON.stringify(gist),
    value: overview,
    text: [...parts, agentTable(status, hosts)].join("\n\n"),
  };
}

function fitted(text: string): string {
  const { rows } = process.stdout;
  return rows > 2 ? text.split("\n", rows - 2).join("\n") : text;
}
