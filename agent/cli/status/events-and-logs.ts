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
import { EVENT_QUEUE_MAX, LOG_LINES_MAX } from "#shared/lib/limits.ts";

import { FULL_CHUNK_CHARS, sanitizeOutput } from "./log-output.ts";
import { ScalingGroupLog } from "./scaling-group-logs.ts";

const POLL_INTERVAL_MS = 1000;

const TOPIC_LABELS: Readonly<Record<string, string>> = {
  groups: "host groups",
  configVersions: "topology",
  settingsRevisions: "settings history",
  masters: "primaries",
  serviceClusters: "service groups",
  elasticClusters: "scaling groups",
  elasticNodes: "group instances",
  departures: "pending removals",
};

interface FollowOptions extends ConnectionOptions {
  readonly lines: number;
  readonly follow?: true;
}

/** The kinds of log that an agent serves. The CLI assembles a scaling group's from those of its instances. */
const LOG_SOURCES = ["database", "instance", "agent"] as const;
const LOG_KINDS = [...LOG_SOURCES, "scaling-group"] as const;

type LogQuery = QueryOf<"GET /logs/:name">;

interface LogOptions extends FollowOptions {
  readonly on?: string;
  readonly kind?: (typeof LOG_KINDS)[number];
}

export function eventAndLogCommands(program: Command): void {
  withFollowOptions(
    program.command("events").description("list recent changes in the cluster"),
    EVENT_QUEUE_MAX,
  ).action(async (options: FollowOptions) => {
    let query: QueryOf<"GET /events/recent"> = { limit: options.lines };
    let last = "";
    await repeat(await targetOf(options), options, async (target) => {
      const { index, events } = await callApi(target, "GET /events/recent", { query });
      query = { limit: EVENT_QUEUE_MAX, after: index };
      const lines = options.json === true ? events.map((event) => JSON.stringify(event)) : eventLines(events);
      for (const line of lines) {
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
    .addOption(new Option("--kind <kind>", "type of log, if the name is ambiguous").choices(LOG_KINDS))
    .action(showLog);
}

/** A name refers to a scaling group only if no database, instance or host has it. */
async function showLog(name: string, options: LogOptions): Promise<void> {
  const { kind } = options;
  const target = await targetOf(options);
  let notFound = new CliError(`the scaling group ${name} does not exist`);
  if (kind !== "scaling-group") {
    try {
      return await repeat(target, options, singleLogPoller(name, kind, options));
    } catch (error) {
      if (kind !== undefined || !(error instanceof ResponseError) || error.refusal?.code !== "not_found")
        throw error;
      notFound = error;
    }
  }
  // An agent that is older, or in no cluster, cannot list scaling groups.
  const log = await ScalingGroupLog.find(target, name, options).catch((error: unknown) => {
    throw kind === undefined && error instanceof ResponseError ? notFound : error;
  });
  if (log === null) throw notFound;
  await repeat(target, options, (polled) => log.poll(polled));
  log.end();
}

function singleLogPoller(name: string, kind: LogQuery["kind"], { on, lines, json }: LogOptions) {
  let query: LogQuery = { lines, host: on || undefined, kind };
  return async (target: Target): Promise<boolean> => {
    const chunk = await callApi(target, "GET /logs/:name", { name, query });
    if (json !== true) process.stdout.write(sanitizeOutput(chunk.text));
    else if (query.cursor === undefined || chunk.text !== "") printLine(JSON.stringify(chunk));
    // Keep following the same database node across a failover. An instance's log is followed to its new host.
    const host = chunk.kind === "database" ? chunk.host : query.host;
    query = { lines, host, kind: LOG_SOURCES.find((one) => one === chunk.kind), cursor: chunk.cursor };
    return chunk.text.length >= FULL_CHUNK_CHARS;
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

/** A change of a managed database is one line, however many records store it. */
function eventLines(events: RecentEvents["events"]): string[] {
  return [...Map.groupBy(events, ({ index }) => index).values()].flatMap((ofEntry) => [
    ...new Set(
      ofEntry.map((event) =>
        eventText(event.database ? { ...event, ...event.database, topic: "databases" } : event),
      ),
    ),
  ]);
}

function eventText({ at_ms, topic, op, id, name }: RecentEvents["events"][number]): string {
  const what = TOPIC_LABELS[topic] ?? topic.replaceAll(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
  const how = op === "delete" ? "deleted" : "changed";
  return escapeControls(`${formatTime(at_ms)}  ${how}  ${what.padEnd(16)}  ${name ?? id}`).trimEnd();
}
