import { readOutputTail } from "#agent/host/supervision/output-log.ts";

const LINES_MAX = 8;
const CHARS_MAX = 300;

/** Redis: `PID:ROLE DAY TIME LEVEL text`; `#` is a warning. Tarantool: `DAY TIME [PID] FIBER [FILE] LEVEL> text`; E, C and F are errors. */
const LINE =
  /^(?:\d+:\w \d+ \w+ \d+ [\d:.]+ (?<redis>[.*#-]) |\S+ \S+ \[\d+\] \S+ (?:\S+ )?(?<tarantool>\w)> )?(?<text>.*)$/;
/** Log lines to ignore: Redis's startup messages, and quoted config lines, which may contain secrets. */
const IGNORED =
  /^(?:oO0OoO|Redis version=|Configuration loaded|Server initialized|WARNING.*(?:overcommit|TCP backlog|Huge Pages)|>>>|\[info\]|---|$)/;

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

/** Holds the reason why a database process exited, until the database responds again. */
export class ExitReason {
  readonly #directory: string;
  #reason: string | null = null;

  constructor(directory: string) {
    this.#directory = directory;
  }

  record(reason: string): void {
    this.#reason = reason;
  }

  clear(): void {
    this.#reason = null;
  }

  async describe(): Promise<string | null> {
    if (this.#reason === null) return null;
    const errors = extractLogErrors(await readOutputTail(this.#directory));
    return `its process ends (${this.#reason})${errors === "" ? "" : `: ${errors}`}`;
  }
}
