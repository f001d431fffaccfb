import { setTimeout as sleep } from "node:timers/promises";
import { stripVTControlCharacters } from "node:util";

import { Option, type Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { LogPiece, RecentEvents } from "#shared/contract/issues.ts";
import { EVENT_QUEUE_MAX, LOG_LINES_MAX } from "#shared/lib/limits.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { visible, visibleLines } from "#shared/lib/visible.ts";

import { demand, NoAnswer, type Target } from "./client.ts";
import { connecting, targetOf, wholeNumber, type Connection } from "./connection.ts";
import { complain, say } from "./terminal.ts";

const ASK_EVERY_MS = 1000;
/** A log chunk of at least this length may have more data waiting after it. */
const FULL_CHARS = 32 * 1024;

interface Following extends Connection {
  readonly lines: number;
  readonly follow?: true;
}

/** Registers `muster events` and `muster logs`, which show and optionally follow the latest entries. */
export function followCommands(program: Command): void {
  following(
    program.command("events").description("list the newest changes in the cluster"),
    EVENT_QUEUE_MAX,
  ).action(async (options: Following) => {
    let query = `limit=${options.lines}`;
    let last = "";
    await repeat(options, async (target) => {
      const path = `/muster/v1/events/recent?${query}`;
      const { index, events } = await demand(target, "GET", path, (body) => checked(RecentEvents, body));
      query = `limit=${EVENT_QUEUE_MAX}&after=${index}`;
      for (const event of events) {
        const line = options.json === true ? JSON.stringify(event) : eventText(event);
        if (line !== last) say(line);
        last = line;
      }
      return false;
    });
  });

  following(
    program
      .command("logs")
      .description("show what a database, an instance or a host's agent prints, on whichever host"),
    LOG_LINES_MAX,
  )
    .argument("<name>", "of a database, an instance or a host")
    .option(
      "--on <host>",
      "of a database: the copy on that host; the one that takes the writes when left out",
    )
    .addOption(
      new Option("--kind <kind>", "where several have that name").choices(["database", "instance", "agent"]),
    )
    .action(async (name: string, options: Following & { readonly on?: string; readonly kind?: string }) => {
      const { on, kind, lines } = options;
      const query = new URLSearchParams({
        lines: String(lines),
        ...(on && { host: on }),
        ...(kind && { kind }),
      });
      await repeat(options, async (target) => {
        const path = `/muster/v1/logs/${encodeURIComponent(name)}?${query.toString()}`;
        const piece = await demand(target, "GET", path, (body) => checked(LogPiece, body));
        const isFirst = !query.has("cursor");
        query.set("cursor", piece.cursor);
        query.set("kind", piece.kind);
        // Keep following the same database node across a failover. An instance's log is followed to its new host.
        if (piece.kind === "database") query.set("host", piece.host);
        if (options.json !== true) process.stdout.write(asText(piece.text));
        else if (isFirst || piece.text !== "") say(JSON.stringify(piece));
        return piece.text.length >= FULL_CHARS;
      });
    });
}

function following(command: Command, most: number): Command {
  return connecting(command)
    .option("-n, --lines <n>", "how many of the last ones", wholeNumber(1, most), 50)
    .option("-f, --follow", "go on until Ctrl-C, or --timeout");
}

/**
 * Calls `poll` once, or repeatedly with `--follow`. `poll` returns whether more data is waiting. After the first
 * success, an unreachable agent or host is retried.
 */
async function repeat(options: Following, ask: (target: Target) => Promise<boolean>): Promise<void> {
  const target = await targetOf(options);
  const { untilMs = Infinity, ...patient } = target;
  let hasMore = await ask(target);
  let complaint = "";
  while (options.follow === true && Date.now() < untilMs) {
    if (!hasMore) await sleep(ASK_EVERY_MS);
    try {
      hasMore = await ask(patient);
      complaint = "";
    } catch (error) {
      if (!(error instanceof NoAnswer)) throw error;
      if (error.message !== complaint) complain(`${error.message}; trying on`);
      [hasMore, complaint] = [false, error.message];
    }
  }
}

function eventText({ at_ms, topic, op, id, name }: RecentEvents["events"][number]): string {
  const what = topic.replaceAll(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
  const how = op === "delete" ? "deleted" : "changed";
  return visible(`${isoSeconds(epochMs(at_ms))}  ${how}  ${what.padEnd(16)}  ${name ?? id}`).trimEnd();
}

/** Strips colour codes and escapes all other terminal control characters. */
function asText(printed: string): string {
  return stripVTControlCharacters(printed).replaceAll("\r\n", "\n").split("\t").map(visibleLines).join("\t");
}
