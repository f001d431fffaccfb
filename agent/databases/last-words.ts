import { endOfOutput } from "#agent/supervision/output.ts";

const LINES_MAX = 8;
const CHARS_MAX = 300;

/** Redis: `PID:ROLE DAY TIME LEVEL text`; `#` is a warning. Tarantool: `DAY TIME [PID] FIBER [FILE] LEVEL> text`; E, C and F are errors. */
const LINE =
  /^(?:\d+:\w \d+ \w+ \d+ [\d:.]+ (?<redis>[.*#-]) |\S+ \S+ \[\d+\] \S+ (?:\S+ )?(?<tarantool>\w)> )?(?<text>.*)$/;
/** What Redis says at each start; and what it quotes of its configuration, which may be a secret. */
const IGNORED =
  /^(?:oO0OoO|Redis version=|Configuration loaded|Server initialized|WARNING.*(?:overcommit|TCP backlog|Huge Pages)|>>>|\[info\]|---|$)/;

/** What an engine has complained of at the end of its output, in one line; empty: nothing. */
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

/** Why the process of a database has ended, for as long as it does not answer again. */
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

  /** Null: it has not ended. */
  async tell(): Promise<string | null> {
    if (this.#reason === null) return null;
    const complaints = complaintsOf(await endOfOutput(this.#folder));
    return `its process ends (${this.#reason})${complaints === "" ? "" : `: ${complaints}`}`;
  }
}
