import type { DestinationStream, LogFn, Logger } from "pino";

import { isPlain } from "./mask.ts";

/** Maximum time that a log line waits to be batched with others. */
const COMPANY_MS = 50;
/** A batch of log lines is flushed as soon as it reaches this size. */
const CHARS_MAX = 32 * 1024;
/** Approximate length of a log line, excluding its string fields. */
const FRAME_CHARS = 200;
/** A line at pino level 40 (warn) or above flushes the batch immediately. */
const URGENT = 40;

/** A log call that pino has not serialized yet. */
interface Call {
  readonly logger: Logger;
  readonly spell: LogFn;
  readonly args: Parameters<LogFn>;
  readonly atMs: number;
}

/**
 * Batches log lines into one write, because each write wakes journald and a busy agent logs every mutating request.
 * Serialization is batched too, which is much cheaper while pino stays in the CPU caches. Warnings and errors are
 * written immediately.
 */
export class Lines implements DestinationStream {
  readonly #out: DestinationStream;
  #calls: Call[] = [];
  /** Estimated serialized length of the deferred log calls. */
  #callChars = 0;
  /** Serialized lines awaiting the write. All were logged before the calls in `#calls`. */
  #text = "";
  /** Timestamp of the deferred call being serialized; null means the current time. */
  #atMs: number | null = null;
  #timer: NodeJS.Timeout | null = null;

  constructor(out: DestinationStream) {
    this.#out = out;
  }

  /** Timestamp for the line that pino is serializing, in epoch milliseconds. */
  get timeMs(): number {
    return this.#atMs ?? Date.now();
  }

  /** Implements pino's `logMethod` hook, which receives every log call at an enabled level. */
  log(logger: Logger, spell: LogFn, args: Parameters<LogFn>, level: number): void {
    const fields: unknown = args[0];
    const chars = charsOf(fields);
    if (chars === null) {
      this.#spellAll();
      spell.apply(logger, args);
    } else {
      args[0] = { ...(fields as object) }; // Copy the fields: the caller may mutate them later.
      this.#calls.push({ logger, spell, args, atMs: Date.now() });
      this.#callChars += chars;
    }
    if (level >= URGENT || this.#text.length + this.#callChars >= CHARS_MAX) this.flush();
    else this.#timer ??= setTimeout(() => this.flush(), COMPANY_MS).unref();
  }

  /** Receives a serialized line. Only pino may call this. */
  write(line: string): void {
    this.#text += line;
  }

  /** Writes all pending log lines. Must be called on process exit. */
  flush(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    this.#spellAll();
    const text = this.#text;
    this.#text = "";
    if (text !== "") this.#out.write(text);
  }

  #spellAll(): void {
    const calls = this.#calls;
    if (calls.length === 0) return;
    this.#calls = [];
    this.#callChars = 0;
    for (const { logger, spell, args, atMs } of calls) {
      this.#atMs = atMs;
      spell.apply(logger, args);
    }
    this.#atMs = null;
  }
}

/**
 * Estimates the length of a log line with these fields. Returns null if it must be serialized immediately, because a
 * non-primitive field could be mutated later.
 */
function charsOf(fields: unknown): number | null {
  if (!isPlain(fields)) return null;
  let chars = FRAME_CHARS;
  for (const value of Object.values(fields)) {
    if (typeof value === "string") chars += value.length;
    else if (typeof value === "object" || typeof value === "function") return null;
  }
  return chars;
}
