import { setTimeout as sleep } from "node:timers/promises";

import { Option, type Command } from "commander";

import { callApi, CliError, ResponseError, type Target } from "#agent/cli/client/api-client.ts";
import {
  withConnection,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { formatTime } from "#agent/cli/output/format-table.ts";
import { printError, printLine } from "#agent/cli/output/terminal-output.ts";
import type { RecentEvents } from "#shared/contract/issues-and-diagnostics.ts";
import type { QueryOf } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { EVENT_QUEUE_MAX, LOG_CHUNK_FULL_CHARS, LOG_LINES_MAX } from "#shared/lib/limits.ts";

import { sanitizeOutput } from "#agent/cli/output/log-output.ts";
import { ScalingGroupLog } from "./scaling-group-logs.ts";

const POLL_INTERVAL_MS = 1000;

interface FollowOptions extends ConnectionOptions {
  readonly lines: number;
  readonly follow?: true;
}

/** The kinds of log that `GET /logs/:name` serves. */
const LOG_SOURCES = ["database", "instance", "agent"] as const;
const LOG_KINDS = [...LOG_SOURCES, "scaling-group"] as const;

type LogQuery = QueryOf<"GET /logs/:name">;

interface LogOptions extends FollowOptions {
  readonly on?: string;
  readonly all?: true;
  readonly kind?: (typeof LOG_KINDS)[number];
}

export function eventAndLogCommands(program: Command): void {
  withFollowOptions(
    program.command("events").description("list what has happened in the cluster recently"),
    EVENT_QUEUE_MAX,
  ).action(async (options: FollowOptions) => {
    // JSON has one object for each changed record, on which users' scripts rely.
    const described = options.json !== true;
    let query: QueryOf<"GET /events/recent"> = { limit: options.lines, described };
    let last = "";
    await repeat(await targetOf(options), options, async (target) => {
      const { index, events } = await callApi(target, "GET /events/recent", { query });
      query = { limit: EVENT_QUEUE_MAX, after: index, described };
      for (const line of events.map((event) => (described ? eventLine(event) : JSON.stringify(event)))) {
        if (line !== last) printLine(line);
        last = line;
      }
      return false;
    });
  });

  withFollowOptions(
    program
      .command("logs")
      .description("show the log of a database, an instance, a scaling group or an agent"),
    LOG_LINES_MAX,
  )
    .argument("<name>", "name of a database, an instance, a scaling group or a host")
    .option(
      "--on <host>",
      "show only the log on this host: a database's replica (default: the primary), or a scaling group's instances",
    )
    .option(
      "--all",
      "show all of a scaling group's removed instances whose output is kept, not only recent ones",
    )
    .addOption(new Option("--kind <kind>", "type of log, if the name is ambiguous").choices(LOG_KINDS))
    .action(showLog);
}

/** A name refers to a scaling group only if no database, instance or host has it. */
async function showLog(name: string, options: LogOptions): Promise<void> {
  const { kind } = options;
  const target = await targetOf(options);
  let notFound: unknown;
  if (kind !== "scaling-group") {
    try {
      return await repeat(target, options, singleLogPoller(name, kind, options));
    } catch (error) {
      if (kind !== undefined || !(error instanceof ResponseError) || error.refusal?.code !== "not_found")
        throw error;
      notFound = error;
    }
  }
  const log = new ScalingGroupLog(name, options);
  await repeat(target, options, (polled) => log.poll(polled)).catch((error: unknown) => {
    throw error instanceof ResponseError ? (notFound ?? error) : error;
  });
  log.end();
}

function singleLogPoller(name: string, kind: LogQuery["kind"], { on, lines, json }: LogOptions) {
  let query: LogQuery = { lines, host: on || undefined, kind };
  return async (target: Target): Promise<boolean> => {
    const chunk = await callApi(target, "GET /logs/:name", { name, query });
    if (query.cursor === undefined && chunk.removed_at_ms !== undefined && json !== true)
      printError(`note: the instance was removed from ${chunk.host} at ${formatTime(chunk.removed_at_ms)}`);
    if (json !== true) process.stdout.write(sanitizeOutput(chunk.text));
    else if (query.cursor === undefined || chunk.text !== "") printLine(JSON.stringify(chunk));
    // Keep following the same database node across a failover. An instance's log is followed to its new host.
    const host = chunk.kind === "database" ? chunk.host : query.host;
    query = { lines, host, kind: LOG_SOURCES.find((one) => one === chunk.kind), cursor: chunk.cursor };
    return chunk.text.length >= LOG_CHUNK_FULL_CHARS;
  };
}

function withFollowOptions(command: Command, linesMax: number): Command {
  return withConnection(command)
    .option("-n, --lines <n>", "number of most recent lines to show", wholeNumber(1, linesMax), 50)
    .option("-f, --follow", "keep printing new lines until Ctrl-C or --timeout");
}

/**
 * Polls for events or logs once, or repeatedly with `--follow`. `poll` returns whether more data is waiting. After the
 * first success, an unreachable agent or host is retried.
 */
async function repeat(
  target: Target,
  options: FollowOptions,
  poll: (target: Target) => Promise<boolean>,
): Promise<void> {
  const { deadlineMs = Infinity, ...withoutDeadline } = target;
  let hasMore = await poll(target);
  let lastError = "";
  while (options.follow === true && Date.now() < deadlineMs) {
    if (!hasMore) await sleep(POLL_INTERVAL_MS);
    try {
      hasMore = await poll(withoutDeadline);
      lastError = "";
    } catch (error) {
      if (!(error instanceof CliError)) throw error;
      if (error.message !== lastError) printError(`${error.message}; retrying`);
      [hasMore, lastError] = [false, error.message];
    }
  }
}

function eventLine({ at_ms, topic, op, id, name, text }: RecentEvents["events"][number]): string {
  return escapeControls(`${formatTime(at_ms)}  ${text ?? `${op} ${topic} ${name ?? id}`}`);
}
