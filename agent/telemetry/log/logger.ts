import { pino, type DestinationStream, type LogFn, type Logger } from "pino";

import type { RecentLog, Log } from "#agent/ports/log.ts";
import { escapeControlsInJson } from "#shared/lib/escape-control-chars.ts";

import { printsToJournal, withPriority } from "./journald.ts";
import { LogLineBuffer } from "./log-buffer.ts";
import { BatchedLogWriter } from "./batched-writer.ts";
import { withErrorsDescribed } from "./error-fields.ts";
import { maskSecrets } from "./mask-secrets.ts";
import { isoTime } from "./timestamp.ts";

/** The agent's log: one event per line on stdout, which systemd hands to the journal. */
export interface RootLog extends Log {
  fatal(fields: object, text: string): void;
  readonly recent: RecentLog;
  configure(options: Omit<LogOptions, "host">): Promise<void>;
}

export interface LogOptions {
  readonly level: "trace" | "debug" | "info" | "warn" | "error";
  readonly format: "auto" | "json" | "pretty";
  /** This host's name, included in every log line. */
  readonly host: string;
}

/**
 * Creates the root logger; each component gets a `child({ part })`. Warnings and errors are written synchronously,
 * other lines are batched (agent/telemetry/log/batched-writer.ts) and flushed on any exit that the process can observe. Pino's worker
 * threads are not used: they break when bundled and lose the last lines in a crash.
 */
export async function createLog(options: LogOptions, destination?: DestinationStream): Promise<RootLog> {
  const stdout = destination ?? toStdout();
  let prettyOutput: DestinationStream | null = null;
  const lines = new BatchedLogWriter(stdout);
  if (destination === undefined) process.on("exit", () => lines.flush());
  const forJournal = destination === undefined && printsToJournal(process.env["JOURNAL_STREAM"]);
  const plain: DestinationStream = forJournal ? { write: (line) => lines.write(withPriority(line)) } : lines;
  const logMethod = function (this: Logger, args: Parameters<LogFn>, serialize: LogFn, level: number): void {
    args[0] = withErrorsDescribed(args[0], level);
    if (prettyOutput !== null) return serialize.apply(this, args);
    lines.log(this, serialize, args, level);
  };
  const recent = new LogLineBuffer(options.host);
  const write = (line: string): void => {
    recent.add(line);
    (prettyOutput ?? plain).write(line);
  };
  const logger: Logger = pino(
    {
      base: { pid: process.pid, host: options.host },
      timestamp: () => isoTime(lines.timeMs),
      formatters: {
        level: (label) => ({ level: label }),
        log: maskSecrets,
      },
      // Pino's default would serialize the result of `withErrorsDescribed` again.
      serializers: { err: (described: unknown) => described },
      hooks: { logMethod },
    },
    { write },
  );
  // Pino's formatters skip a child logger's bindings, so mask secrets there too. Children inherit this override.
  // oxlint-disable-next-line typescript/unbound-method -- called with the right `this` below
  const makeChild = logger.child;
  logger.child = function (this: Logger, fields: object, ...rest: never[]) {
    return makeChild.call(this, maskSecrets(fields), ...rest);
  } as typeof logger.child;
  const configure: RootLog["configure"] = async ({ level, format }) => {
    logger.level = level;
    const isPretty = format === "pretty" || (format === "auto" && process.stdout.isTTY);
    // Load pino-pretty only for human-readable output, to save memory in the service.
    const output = isPretty ? (prettyOutput ?? (await prettyDestination(stdout))) : null;
    lines.flush();
    prettyOutput = output;
  };
  // Pino replaces the methods of disabled levels, so `info` is taken before the level is set. Children inherit `audit`.
  const { info } = logger;
  const audit = function (this: Logger, fields: object): void {
    info.call(this, fields, "audit");
  };
  await configure(options);
  return Object.assign(logger, { recent, configure, audit }) as Omit<RootLog, "child"> as RootLog;
}

/** Maximum characters buffered while stdout is not writable; further lines are dropped. */
const WAITING_CHARS_MAX = 1024 * 1024;

/** Write errors on stdout, such as a full disk, are ignored. A failed log line is retried with the next. */
function toStdout(): DestinationStream {
  const stdout = pino.destination({ dest: 1, sync: true, maxLength: WAITING_CHARS_MAX });
  stdout.on("error", () => undefined);
  return stdout;
}

/** Returns a destination that pretty-prints log lines, with terminal control characters escaped. */
async function prettyDestination(destination: DestinationStream): Promise<DestinationStream> {
  const { default: pretty } = await import("pino-pretty");
  const out = pretty({ sync: true, destination, ignore: "pid,host", colorize: process.stdout.isTTY });
  return { write: (line) => void out.write(escapeControlsInJson(line)) };
}
