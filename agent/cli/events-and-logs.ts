import { setTimeout as sleep } from "node:timers/promises";
import { stripVTControlCharacters } from "node:util";

import { Option, type Command } from "commander";

import type { RecentEvents } from "#shared/contract/issues-and-diagnostics.ts";
import { EVENT_QUEUE_MAX, LOG_LINES_MAX } from "#shared/lib/limits.ts";
import { escapeControls, escapeControlsInLines } from "#shared/lib/escape-control-chars.ts";

import { callApi, CliError, type Target } from "./api-client.ts";
import { withConnection, targetOf, wholeNumber, type ConnectionOptions } from "./connection-options.ts";
import { printError, printLine } from "./terminal-output.ts";
import { formatTime } from "./format-table.ts";

const POLL_INTERVAL_MS = 1000;
/** A log chunk of at least this length may have more data waiting after it. */
const FULL_CHUNK_CHARS = 32 * 1024;

const TOPIC_LABELS: Readonly<Record<string, string>> = {
  groups: "host groups",
  configVersions: "topology",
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

export function eventAndLogCommands(program: Command): void {
  withFollowOptions(
    program.command("events").description("list recent changes in the cluster"),
    EVENT_QUEUE_MAX,
  ).action(async (options: FollowOptions) => {
    let query: { limit: number; after?: number } = { limit: options.lines };
    let last = "";
    await repeat(options, async (target) => {
      const { index, events } = await callApi(target, "GET /events/recent", { query });
      query = { limit: EVENT_QUEUE_MAX, after: index };
      for (const event of events) {
        const line = options.json === true ? JSON.stringify(event) : eventText(event);
        if (line !== last) printLine(line);
        last = line;
      }
      return false;
    });
  });

  withFollowOptions(
    program.command("logs").description("show the log of a database, an instance or an agent"),
    LOG_LINES_MAX,
  )
    .argument("<name>", "name of a database, an instance or a host")
    .option("--on <host>", "show the log of the database's replica on the given host (default: the primary)")
    .addOption(
      new Option("--kind <kind>", "type of log, if the name is ambiguous").choices([
        "database",
        "instance",
        "agent",
      ]),
    )
    .action(
      async (name: string, options: FollowOptions & { readonly on?: string; readonly kind?: string }) => {
        const { on, kind, lines } = options;
        const query = new URLSearchParams({
          lines: String(lines),
          ...(on && { host: on }),
          ...(kind && { kind }),
        });
        await repeat(options, async (target) => {
          const chunk = await callApi(target, "GET /logs/:name", { name, query: Object.fromEntries(query) });
          const isFirst = !query.has("cursor");
          query.set("cursor", chunk.cursor);
          query.set("kind", chunk.kind);
          // Keep following the same database node across a failover. An instance's log is followed to its new host.
          if (chunk.kind === "database") query.set("host", chunk.host);
          if (options.json !== true) process.stdout.write(sanitizeOutput(chunk.text));
          else if (isFirst || chunk.text !== "") printLine(JSON.stringify(chunk));
          return chunk.text.length >= FULL_CHUNK_CHARS;
        });
      },
    );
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
async function repeat(options: FollowOptions, poll: (target: Target) => Promise<boolean>): Promise<void> {
  const target = await targetOf(options);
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

function eventText({ at_ms, topic, op, id, name }: RecentEvents["events"][number]): string {
  const what = TOPIC_LABELS[topic] ?? topic.replaceAll(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
  const how = op === "delete" ? "deleted" : "changed";
  return escapeControls(`${formatTime(at_ms)}  ${how}  ${what.padEnd(16)}  ${name ?? id}`).trimEnd();
}

/** Strips colour codes and escapes all other terminal control characters. */
function sanitizeOutput(printed: string): string {
  return stripVTControlCharacters(printed)
    .replaceAll("\r\n", "\n")
    .split("\t")
    .map(escapeControlsInLines)
    .join("\t");
}
