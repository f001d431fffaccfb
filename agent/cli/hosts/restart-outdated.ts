import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { isAgentAway } from "#agent/cli/client/agent-away.ts";
import { callApi, CliError, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import {
  clientCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { failureOf, waitForJobEnd, type JobRequest } from "#agent/cli/command/jobs.ts";
import { printLine } from "#agent/cli/output/terminal-output.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { describeDefaults, type OutdatedList, type PlannedRestart } from "#shared/contract/patching.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";

/** How long the agent that serves this command may be away, since it may be among the restarted. */
const AWAY_MS_MAX = 120_000;
const RETRY_MS = 250;

const METHODS: Readonly<Record<PlannedRestart["kind"], string>> = {
  host: "hand over to new processes",
  database: "restart the replicas one at a time, the primary last",
  scaling_group: "restart the instances in batches",
  instance: "restart it",
};

type Options = ConnectionOptions & { readonly allowDowntime?: true };

export function restartOutdatedCommand(program: Command): void {
  clientCommand(program, "restart-outdated", "restart all that runs a replaced file or waits for a default")
    .option("--allow-downtime", "also restart what cannot serve meanwhile, such as a single instance")
    .option("--dry-run", "show what would be restarted, and change nothing")
    .action(async (options: Options) => {
      const target = await targetOf(options);
      const say = (text: string): void => {
        if (!options.json) printLine(text);
      };
      const plan = await callApi(target, "GET /outdated");
      if (options.dryRun)
        return print(options, plan, () => `${planText(plan, options)}\nDry run: nothing was changed.`);
      say(planText(plan, options));
      const restarted: PlannedRestart[] = [];
      for (const planned of plan.workloads.filter((one) => isAllowed(one, options))) {
        if (!(await restart(target, planned, options))) continue;
        restarted.push(planned);
        say(`${escapeControls(planned.title)}: restarted`);
      }
      const left = restarted.length === 0 ? plan : await patiently(() => callApi(target, "GET /outdated"));
      if (options.json) print(options, { restarted, ...left }, () => "");
      requireNothingLeft(left, options);
      if (restarted.length > 0) say("Everything runs the installed files.");
    });
}

const isAllowed = ({ downtime }: PlannedRestart, { allowDowntime }: Options): boolean =>
  downtime === null || allowDowntime === true;

function planText({ workloads, unchecked }: OutdatedList, { allowDowntime }: Options): string {
  const section = (heading: string, lines: readonly string[]): string[] =>
    lines.length === 0 ? [] : [heading, ...lines.map((line) => `  ${escapeControls(line)}`)];
  const linesOf = (hasDowntime: boolean): string[] =>
    workloads
      .filter(({ downtime }) => (downtime !== null) === hasDowntime)
      .map(({ kind, title, files, defaults = [], migrates, downtime }) => {
        const method = migrates ? "migrate it live" : METHODS[kind];
        return `${title} [${[...files, ...describeDefaults(defaults)].join(", ")}]: ${downtime ?? method}`;
      });
  const lines = [
    ...section(allowDowntime ? "With downtime:" : "Skipped without --allow-downtime:", linesOf(true)),
    ...section("Without downtime:", linesOf(false)),
    ...section(
      "Not checked:",
      unchecked.map(({ host, why }) => `Host ${host}: ${why}`),
    ),
  ];
  return lines.join("\n") || "Nothing runs a replaced program or library.";
}

/** Returns false if the workload needs no restart any more, or has come to need downtime since the plan was shown. */
async function restart(target: Target, planned: PlannedRestart, options: Options): Promise<boolean> {
  let current: PlannedRestart | undefined;
  for (const host of planned.hosts) {
    const { workloads } = await patiently(() => callApi(target, "GET /outdated", { query: { host } }));
    current = workloads.find(({ id }) => id === planned.id);
    if (current !== undefined) break;
  }
  if (current === undefined || !isAllowed(current, options)) return false;
  const { job } = await sendRequest(target, requestOf(current));
  const ended = await patiently(() => waitForJobEnd(target, job));
  if (ended.status !== "success") throw new CliError(`${current.title}: ${failureOf(ended)}`);
  return true;
}

function requestOf({ kind, id, migrates }: PlannedRestart): JobRequest {
  switch (kind) {
    case "host":
      return nativeRequest("POST /hosts/:name/restart-outdated", { name: id });
    case "database":
      return nativeRequest("POST /databases/sets/:set/upgrade", { set: id, body: {} });
    case "scaling_group":
      return nativeRequest("POST /elastic-clusters/:id/restart", { id });
    case "instance":
      return migrates
        ? nativeRequest("POST /instances/:instance/migrate", { instance: id, body: {} })
        : nativeRequest("POST /instances/:instance/restart", { instance: id, body: {} });
  }
}

/** Repeats a read while the agent restarts. */
async function patiently<T>(read: () => Promise<T>): Promise<T> {
  for (let awayMs = 0; ; awayMs += RETRY_MS) {
    try {
      return await read();
    } catch (error) {
      if (!isAgentAway(error) || awayMs >= AWAY_MS_MAX) throw error;
    }
    await sleep(RETRY_MS);
  }
}

function requireNothingLeft({ workloads, unchecked }: OutdatedList, options: Options): void {
  const listed = (what: string, names: readonly string[], advice: string): string[] =>
    names.length === 0 ? [] : [`${what}: ${formatNameList(names)}; ${advice}`];
  const namesOf = (allowed: boolean) =>
    workloads.filter((one) => isAllowed(one, options) === allowed).map(({ name }) => name);
  const problems = [
    ...listed("still outdated", namesOf(false), "repeat with --allow-downtime to restart them"),
    ...listed("still outdated", namesOf(true), "repeat the command once all updates are installed"),
    ...listed(
      "not checked",
      unchecked.map(({ host }) => host),
      "see `muster status`",
    ),
  ];
  if (problems.length > 0) throw new CliError(problems.join(". Also "));
}
