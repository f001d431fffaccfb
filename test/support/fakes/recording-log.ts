import type { Log } from "#agent/ports/log.ts";

type Level = "trace" | "debug" | "info" | "warn" | "error";

interface Line {
  readonly level: Level;
  readonly fields: object;
  readonly text: string;
}

/** A logger that records lines instead of printing them. Child loggers share the same list. */
export class RecordingLog implements Log {
  readonly lines: Line[];
  readonly #bindings: object;

  constructor(lines: Line[] = [], bindings: object = {}) {
    this.lines = lines;
    this.#bindings = bindings;
  }

  trace = (fields: object, text: string): void => this.#add("trace", fields, text);
  debug = (fields: object, text: string): void => this.#add("debug", fields, text);
  info = (fields: object, text: string): void => this.#add("info", fields, text);
  warn = (fields: object, text: string): void => this.#add("warn", fields, text);
  error = (fields: object, text: string): void => this.#add("error", fields, text);
  audit = (fields: object): void => this.#add("info", fields, "audit");

  child(fields: Record<string, unknown>): Log {
    return new RecordingLog(this.lines, { ...this.#bindings, ...fields });
  }

  /** Returns the log lines whose message contains the text. */
  matching(text: string): readonly Line[] {
    return this.lines.filter((line) => line.text.includes(text));
  }

  #add(level: Level, fields: object, text: string): void {
    this.lines.push({ level, fields: { ...this.#bindings, ...fields }, text });
  }
}
