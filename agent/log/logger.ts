import { pino, stdSerializers, type DestinationStream, type LogFn, type Logger } from "pino";

import type { KeptLog, Log } from "#agent/ports/log.ts";
import { visibleInJson } from "#shared/lib/visible.ts";

import { printsToJournal, withPriority } from "./journal.ts";
import { KeptLines } from "./kept.ts";
import { Lines } from "./lines.ts";
import { maskSecrets } from "./mask.ts";
import { isoTime } from "./time.ts";

/** The agent's log: one event per line on stdout, which systemd hands to the journal. */
export interface RootLog extends Log {
  /** The last words of a process that cannot go on. */
  fatal(fields: object, text: string): void;
  readonly kept: KeptLog;
}

export interface LogOptions {
  readonly level: "trace" | "debug" | "info" | "warn" | "error";
  readonly format: "auto" | "json" | "pretty";
  /** Name of this host, on every line. */
  readonly host: string;
}

/**
 * Makes the root logger; each part of the agent gets a `child({ part })`. Warnings and worse are written before the call
 * returns, the rest a moment later (lines.ts); neither is lost when the process ends in any way that it notices. Worker threads of
 * pino are not used: they do not survive bundling, and lose the last lines of a crash.
 */
export async function createLog(options: LogOptions, destination?: DestinationStream): Promise<RootLog> {
  const readable = options.format === "pretty" || (options.format === "auto" && process.stdout.isTTY);
  // Loaded for people only: in a service it would be memory for nothing.
  const stdout = destination ?? toStdout();
  const people = readable ? await forPeople(stdout) : null;
  const lines = new Lines(stdout);
  if (destination === undefined) process.on("exit", () => lines.flush());
  const forJournal = destination === undefined && printsToJournal(process.env["JOURNAL_STREAM"]);
  const plain: DestinationStream = forJournal ? { write: (line) => lines.write(withPriority(line)) } : lines;
  const logMethod = function (this: Logger, args: Parameters<LogFn>, spell: LogFn, level: number): void {
    lines.log(this, spell, args, level);
  };
  const kept = new KeptLines(options.host);
  const write = (line: string): void => {
    kept.add(line);
    (people ?? plain).write(line);
  };
  const logger: Logger = pino(
    {
      level: options.level,
      base: { pid: process.pid, host: options.host },
      timestamp: () => isoTime(lines.timeMs),
      formatters: {
        level: (label) => ({ level: label }),
        log: maskSecrets,
      },
      serializers: { err: stdSerializers.err, error: stdSerializers.err },
      hooks: people === null ? { logMethod } : {},
    },
    { write },
  );
  // Pino formats the fields of a line but not those of a child; children inherit this method from their parent.
  // oxlint-disable-next-line typescript/unbound-method -- called with the right `this` below
  const makeChild = logger.child;
  logger.child = function (this: Logger, fields: object, ...rest: never[]) {
    return makeChild.call(this, maskSecrets(fields), ...rest);
  } as typeof logger.child;
  return Object.assign(logger, { kept });
}

/** Characters that wait while stdout takes none; further lines are dropped. */
const WAITING_CHARS_MAX = 1024 * 1024;

/** A line that cannot be written, as when stdout is a file on a full disk, is no reason to end. It is tried again with the next one. */
function toStdout(): DestinationStream {
  const stdout = pino.destination({ dest: 1, sync: true, maxLength: WAITING_CHARS_MAX });
  stdout.on("error", () => undefined);
  return stdout;
}

/** Lines as people read them, on a terminal that obeys nothing in them. */
async function forPeople(destination: DestinationStream): Promise<DestinationStream> {
  const { default: pretty } = await import("pino-pretty");
  const out = pretty({ sync: true, destination, ignore: "pid,host", colorize: process.stdout.isTTY });
  return { write: (line) => void out.write(visibleInJson(line)) };
}
