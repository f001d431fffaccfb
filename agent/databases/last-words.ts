import { endOfOutput } from "#agent/supervision/output.ts";

const LINES_MAX = 8;
const CHARS_MAX = 300;

/** Redis: `PID:ROLE DAY TIME LEVEL text`; `#` is a warning. Tarantool: `DAY TIME [PID] FIBER [FILE] LEVEL> text`; E, C and F are errors. */
const LINE =
  /^(?:\d+:\w \d+ \w+ \d+ [\d:.]+ (?<redis>[.*#-]) |\S+ \S+ \[\d+\] \S+ (?:\S+ )?(?<tarantool>\w)> )?(?<text>.*)$/;
/** Log lines to ignore: Redis's startup messages, and quoted config lines, which may contain secrets. */
const IGNORED =
  /^(?:oO0OoO|Redis version=|Configuration loaded|Server initialized|WARNING.*(?:overcommit|TCP backlog|Huge Pages)|>>>|\[info\]|---|$)/;

/** Returns the errors at the end of an engine's log as one line; empty if there are none. */
export function complaintsOf(output: string): string {
  const said = output
    .split("\n")
    .slice(-LINES_MAX)
    .flatMap((line) => {
      const { redis = "#", tarantool = "E", text = "" } = LINE.exec(line.trimEnd())?.groups ?? {};
      return redis === "#" && /[ECF]/.test(tarantool) && !IGNORED.test(text) ? [text] : [];
    });
  return said.join("; ").slice(0, CHARS_MAX);
}

/** Holds the reason why a database process exited, until the database responds again. */
export class LastWords {
  readonly #folder: string;
  #reason: string | null = null;

  constructor(folder: string) {
    this.#folder = folder;
  }

  ended(reason: string): void {
    this.#reason = reason;
  }

  answered(): void {
    this.#reason = null;
  }

  /** Returns the exit reason with the last logged errors, or null if the process has not exited. */
  async tell(): Promise<string | null> {
    if (this.#reason === null) return null;
    const complaints = complaintsOf(await endOfOutput(this.#folder));
    return `its process ends (${this.#reason})${complaints === "" ? "" : `: ${complaints}`}`;
  }
}
