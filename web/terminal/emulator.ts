// A minimal VT100 emulator, enough for a login, a shell and an editor. It ignores other escape sequences and never
// responds to any.

/** A serial line does not report a terminal size, so guests assume 80×24. */
const COLUMNS = 80;
const ROWS = 24;
const SCROLLBACK_LINES_MAX = 1000;
/** Line width for plain program output. Large, because the page does its own wrapping. */
const OUTPUT_COLUMNS = 1000;
/** An escape sequence that is still unterminated at this length is discarded. */
const SEQUENCE_CHARS_MAX = 512;

const ESC = "\u001B";
/** Matches a complete ECMA-48 sequence after ESC: a control sequence, a control string or a short escape. */
const COMPLETE_SEQUENCE = /^(?:\[[0-?]*[ -/]*[^ -?]|[\]PX^_].*\p{Cc}|[ -/]+[^ -/]|[^ -/[\]PX^_])$/su;
const CONTROL_SEQUENCE = /^\[(\??)([\d;:]*)([@-~])$/;
/** Maps ANSI colours to dashboard CSS classes that are legible in both themes. Black and white are unstyled. */
const COLOURS = ["", "bad", "good", "warn", "lead", "lead", "lead", ""];

/** A span of uniformly styled text. `look` holds its CSS class names. */
export interface Run {
  readonly text: string;
  readonly look: string;
}

export interface Line {
  /** The terminal line's rendering key, which stays the same as the line scrolls. */
  readonly key: number;
  readonly runs: readonly Run[];
}

interface Row {
  readonly key: number;
  readonly cells: Run[];
}

const BLANK: Run = { text: " ", look: "" };
const blanks = (n: number): Run[] => Array.from({ length: n }, () => BLANK);
const clamp = (n: number, max: number): number => Math.max(0, Math.min(n, max));

/** A terminal's screen and scrollback, built from the text written to it. */
export class TerminalEmulator {
  /** Whether output is from a serial console. If not, it skipped the TTY driver, so LF implies CR. */
  readonly #isSerial: boolean;
  readonly #columns: number;
  readonly #scrollback: Line[] = [];
  #lastKey = 0;
  readonly #rows = Array.from({ length: ROWS }, () => this.#newRow());
  /** Cursor column. One past the end after a write to the last column: only the next character wraps the line. */
  #x = 0;
  #y = 0;
  #saved = { x: 0, y: 0 };
  /** Bounds of the terminal's scrolling region. */
  #top = 0;
  #bottom = ROWS - 1;
  #pen = { colour: "", isBold: false, isInverse: false };
  /** Characters received since ESC, or null outside an escape sequence. */
  #sequence: string | null = null;

  constructor({ isSerial }: { readonly isSerial: boolean }) {
    this.#isSerial = isSerial;
    this.#columns = isSerial ? COLUMNS : OUTPUT_COLUMNS;
  }

  /** Processes a chunk of terminal output, which may end in the middle of an escape sequence. */
  write(text: string): void {
    for (const char of text) {
      if (char === ESC) this.#sequence = "";
      else if (this.#sequence !== null) this.#parseSequence(this.#sequence + char);
      else if (/\p{Cc}/u.test(char)) this.#control(char);
      else this.#print(char);
    }
  }

  /** Returns scrollback and screen lines, oldest first. Scrollback lines keep their identity between calls. */
  lines(): readonly Line[] {
    const last = Math.max(this.#y, this.#lastUsedRow());
    const visibleLines = this.#rows.slice(0, last + 1).map(({ key, cells }, y) => {
      if (y !== this.#y || !this.#isSerial) return lineOf({ key, cells });
      const padded = [...cells, ...blanks(this.#x + 1 - cells.length)];
      return lineOf({
        key,
        cells: padded.map((cell, x) => (x === this.#x ? { ...cell, look: "cursor" } : cell)),
      });
    });
    return [...this.#scrollback, ...visibleLines];
  }

  #lastUsedRow(): number {
    return this.#rows.findLastIndex(({ cells }) => cells.length > 0);
  }

  #newRow(): Row {
    return { key: (this.#lastKey += 1), cells: [] };
  }

  #paddedCursorRow(): Run[] {
    const { cells } = this.#rows[this.#y] as Row;
    if (cells.length < this.#x) cells.push(...blanks(this.#x - cells.length));
    return cells;
  }

  #print(text: string): void {
    if (this.#x >= this.#columns) {
      this.#x = 0;
      this.#lineFeed();
    }
    const { colour, isBold, isInverse } = this.#pen;
    const look = `${colour}${isBold ? " bold" : ""}${isInverse ? " inverse" : ""}`.trim();
    this.#paddedCursorRow()[this.#x] = { text, look };
    this.#x += 1;
  }

  #control(char: string): void {
    if (char === "\r" || (char === "\n" && !this.#isSerial)) this.#x = 0;
    if (char === "\n") this.#lineFeed();
    if (char === "\b") this.#move(Math.min(this.#x, this.#columns - 1) - 1);
    if (char === "\t") this.#move(this.#x + 8 - (this.#x % 8));
  }

  #move(x: number, y = this.#y): void {
    this.#x = clamp(x, this.#columns - 1);
    this.#y = clamp(y, ROWS - 1);
  }

  #lineFeed(): void {
    if (this.#y === this.#bottom) {
      if (this.#top === 0) this.#pushScrollback(this.#rows.slice(0, 1));
      this.#scroll(this.#top, 1);
    } else this.#y = clamp(this.#y + 1, ROWS - 1);
  }

  #pushScrollback(rows: readonly Row[]): void {
    this.#scrollback.push(...rows.map(lineOf));
    this.#scrollback.splice(0, this.#scrollback.length - SCROLLBACK_LINES_MAX);
  }

  /** Scrolls the terminal rows from `top` to the bottom margin up by `by`, or down if it is negative. */
  #scroll(top: number, by: number): void {
    if (top > this.#bottom) return;
    const [out, into] = by > 0 ? [top, this.#bottom] : [this.#bottom, top];
    for (let n = Math.min(Math.abs(by), ROWS); n > 0; n -= 1) {
      this.#rows.splice(out, 1);
      this.#rows.splice(into, 0, this.#newRow());
    }
  }

  #parseSequence(sequence: string): void {
    const isComplete = COMPLETE_SEQUENCE.test(sequence);
    this.#sequence = isComplete || sequence.length > SEQUENCE_CHARS_MAX ? null : sequence;
    if (!isComplete) return;
    const [, mark, numbers = "", final = ""] = CONTROL_SEQUENCE.exec(sequence) ?? [];
    if (mark === "") this.#executeCsi(final, numbers.split(";").map(Number));
    // The alternate screen that editors use is not implemented, so clear the screen on entering or leaving it.
    else if (mark === "?" && numbers === "1049") {
      this.#executeCsi("J", [2]);
      this.#move(0, 0);
    } else if (sequence === "7") this.#saved = { x: this.#x, y: this.#y };
    else if (sequence === "8") this.#move(this.#saved.x, this.#saved.y);
    else if (sequence === "M" && this.#y === this.#top) this.#scroll(this.#top, -1);
    else if (sequence === "M") this.#move(this.#x, this.#y - 1);
  }

  #executeCsi(final: string, numbers: readonly number[]): void {
    const [first = 0, second = 0] = numbers.map((one) => clamp(one || 0, this.#columns));
    const [n, x, y] = [first || 1, this.#x, this.#y];
    switch (final) {
      case "A":
        return this.#move(x, y - n);
      case "B":
        return this.#move(x, y + n);
      case "C":
        return this.#move(x + n);
      case "D":
        return this.#move(x - n);
      case "G":
        return this.#move(n - 1);
      case "d":
        return this.#move(x, n - 1);
      case "H":
      case "f":
        return this.#move(second - 1, n - 1);
      case "J":
        return this.#eraseRows(first);
      case "K":
        return this.#eraseInRow(first);
      case "L":
        return this.#scroll(y, -n);
      case "M":
        return this.#scroll(y, n);
      case "P":
        return void this.#paddedCursorRow().splice(x, n);
      case "X":
        return void this.#paddedCursorRow().splice(x, n, ...blanks(Math.min(n, this.#columns - x)));
      case "@":
        this.#paddedCursorRow().splice(x, 0, ...blanks(n));
        return void this.#paddedCursorRow().splice(this.#columns);
      case "r":
        this.#bottom = clamp((second || ROWS) - 1, ROWS - 1);
        this.#top = clamp(n - 1, this.#bottom);
        return this.#move(0, 0);
      case "m":
        return this.#applySgr(numbers);
      default:
        return undefined;
    }
  }

  /** Erases part of the cursor's row: 0 from the cursor, 1 up to the cursor, 2 all of it. */
  #eraseInRow(part: number): void {
    if (part === 1) this.#paddedCursorRow().splice(0, this.#x + 1, ...blanks(this.#x + 1));
    else this.#paddedCursorRow().splice(part === 0 ? this.#x : 0);
  }

  /** Erases screen rows. A full clear saves them to the scrollback, because login prompts clear boot messages. */
  #eraseRows(part: number): void {
    if (part > 2) return;
    if (part === 2 || (part === 0 && this.#x + this.#y === 0)) {
      this.#pushScrollback(this.#rows.slice(0, this.#lastUsedRow() + 1));
      this.#rows.splice(0, ROWS, ...this.#rows.map(() => this.#newRow()));
      return;
    }
    this.#eraseInRow(part);
    for (const { cells } of part === 0 ? this.#rows.slice(this.#y + 1) : this.#rows.slice(0, this.#y))
      cells.length = 0;
  }

  #applySgr(codes: readonly number[]): void {
    for (let at = 0; at < codes.length; at += 1) {
      const code = codes[at] as number;
      if (code === 0) this.#pen = { colour: "", isBold: false, isInverse: false };
      if (code === 1 || code === 22) this.#pen.isBold = code === 1;
      if (code === 7 || code === 27) this.#pen.isInverse = code === 7;
      if ([3, 9].includes(Math.floor(code / 10))) this.#pen.colour = COLOURS[code % 10] ?? "";
      // Skip the arguments of a 256-colour or true-colour code: they are not style codes themselves.
      if (code === 38 || code === 48) at += codes[at + 1] === 5 ? 2 : 4;
    }
  }
}

function lineOf({ key, cells }: Row): Line {
  const runs: { text: string; look: string }[] = [];
  for (const cell of cells) {
    const last = runs.at(-1);
    if (last?.look === cell.look) last.text += cell.text;
    else runs.push({ ...cell });
  }
  return { key, runs };
}
