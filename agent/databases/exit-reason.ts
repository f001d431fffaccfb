import { readOutputTail } from "#agent/host/supervision/output-log.ts";
import { describeExit, type ProcessExit } from "#agent/host/supervision/process-exit.ts";
import type { Log } from "#agent/ports/log.ts";
import type { EngineDriver } from "./engines/engine-hosting-interface.ts";

const LINES_MAX = 8;
const CHARS_MAX = 300;
const CAUSES_MAX = 5;
/** A database that exits this often without responding in between is crash-looping. */
const CRASH_LOOP_EXITS = 3;

/** Redis: `PID:ROLE DAY TIME LEVEL text`; `#` is a warning. Tarantool: `DAY TIME [PID] FIBER [FILE] LEVEL> text`; E, C and F are errors. */
const LINE =
  /^(?:\d+:\w \d+ \w+ \d+ [\d:.]+ (?<redis>[.*#-]) |\S+ \S+ \[\d+\] \S+ (?:\S+ )?(?<tarantool>\w)> )?(?<text>.*)$/;
/** Log lines to ignore: Redis's startup messages, and quoted config lines, which may contain secrets. */
const IGNORED =
  /^(?:oO0OoO|Redis version=|Configuration loaded|Server initialized|WARNING.*(?:overcommit|TCP backlog|Huge Pages)|>>>|\[info\]|---|$)/;

const CORRUPT = "a data file is corrupt";
/** Known errors in an engine's log, and how status words them. The first match wins. */
const DIAGNOSES: readonly (readonly [RegExp, string])[] = [
  [/Address already in use/i, "the port is in use"],
  [/No space left on device|Disk quota exceeded/, "the disk is full"],
  [/Permission denied/, "access to a file or port was denied"],
  [/Out of memory|Failed to allocate|Cannot allocate memory/i, "out of memory"],
  [
    /FATAL CONFIG FILE ERROR|Incorrect value for option|configuration file .* contains errors/,
    "the configuration is invalid",
  ],
  [/Can't handle RDB format version/, "a data file is from a newer engine version"],
  [
    /Bad file format|Wrong signature|Unexpected (?:EOF|end of file)|RDB (?:CRC error|checksum)|error in RDB reading|\[offset \d+\]/,
    CORRUPT,
  ],
  [/database files are incompatible/, "the data is from another engine version"],
  [/invalid page|valid checkpoint record|incorrect checksum/, CORRUPT],
  [/checksum mismatch|XlogError|invalid (?:xlog|magic)|has no EOF marker/i, CORRUPT],
  [/was terminated by signal 9/, "one of its processes was killed, perhaps for lack of memory"],
  [/was terminated by signal/, "one of its processes crashed"],
];

/** Returns the errors at the end of an engine's log as one line; empty if there are none. */
export function extractLogErrors(output: string): string {
  const errors = output
    .split("\n")
    .slice(-LINES_MAX)
    .flatMap((line) => {
      const { redis = "#", tarantool = "E", text = "" } = LINE.exec(line.trimEnd())?.groups ?? {};
      return redis === "#" && /[ECF]/.test(tarantool) && !IGNORED.test(text) ? [text] : [];
    });
  return errors.join("; ").slice(0, CHARS_MAX);
}

/** A process that was killed from outside logged nothing about the cause. */
function wasKilled(exit: ProcessExit): boolean {
  return exit.type === "signal" && exit.signal === "SIGKILL";
}

function diagnose(errors: string): string | undefined {
  return DIAGNOSES.find(([pattern]) => pattern.test(errors))?.[1];
}

/** Holds the reason why a database process exited, until the database responds again. */
export class ExitReason {
  readonly #directory: string;
  readonly #log: Log;
  readonly #causesIn: EngineDriver["exitCausesIn"];
  #exit: ProcessExit | null = null;
  #exits = 0;
  /** How many exits in a row were due to corrupt files. */
  #corruptExits = 0;

  constructor(directory: string, log: Log, causesIn?: EngineDriver["exitCausesIn"]) {
    this.#causesIn = causesIn;
    this.#directory = directory;
    this.#log = log;
  }

  record(exit: ProcessExit): void {
    this.#exit = exit;
    this.#exits += 1;
    void this.#examine(exit);
  }

  clear(): void {
    this.#exit = null;
    this.#exits = 0;
    this.#corruptExits = 0;
  }

  /** What is damaged, if that keeps the database from starting. */
  get damage(): string | null {
    return this.#corruptExits >= CRASH_LOOP_EXITS ? CORRUPT : null;
  }

  /** Describes the exit for a status line, which never quotes the engine's log. */
  async describe(): Promise<string | null> {
    const exit = this.#exit;
    if (exit === null) return null;
    const diagnosis = wasKilled(exit) ? undefined : diagnose(await this.#readErrors());
    const cause = describeExit(exit);
    const state = this.#exits >= CRASH_LOOP_EXITS ? `crash-looping, ${cause}` : cause;
    return diagnosis === undefined ? state : `${state} (${diagnosis})`;
  }

  async #examine(exit: ProcessExit): Promise<void> {
    const output = await this.#readErrors();
    if (this.#exit === exit)
      this.#corruptExits = !wasKilled(exit) && diagnose(output) === CORRUPT ? this.#corruptExits + 1 : 0;
    if (output !== "")
      this.#log.warn(
        { workDir: this.#directory, reason: describeExit(exit), output },
        "last output of a database process that exited",
      );
  }

  async #readErrors(): Promise<string> {
    const output = await readOutputTail(this.#directory);
    return (
      this.#causesIn?.(output)
        .slice(-CAUSES_MAX)
        .map((one) => one.slice(0, CHARS_MAX))
        .join("; ") ?? extractLogErrors(output)
    );
  }
}
