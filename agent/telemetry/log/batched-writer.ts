import type { DestinationStream, LogFn, Logger } from "pino";

import { isPlainObject } from "./mask-secrets.ts";

const BATCH_DELAY_MS = 50;
const BATCH_CHARS_MAX = 32 * 1024;
/** Approximate length of a log line, excluding its string fields. */
const LINE_OVERHEAD_CHARS = 200;
/** A line at pino level 40 (warn) or above flushes the batch immediately. */
const FLUSH_LEVEL = 40;

/** A log call that pino has not serialized yet. */
interface DeferredCall {
  readonly logger: Logger;
  readonly serialize: LogFn;
  readonly args: Parameters<LogFn>;
  readonly atMs: number;
}

/**
 * Batches log lines into one write, because each write wakes journald and a busy agent logs every mutating request.
 * Serialization is batched too, which is much cheaper while pino stays in the CPU caches. Warnings and errors are
 * written immediately.
 */
export class BatchedLogWriter implements DestinationStream {
  readonly #out: DestinationStream;
  #calls: DeferredCall[] = [];
  /** Estimated serialized length of the deferred log calls. */
  #callChars = 0;
  /** Serialized log lines awaiting the write. All precede the log calls that are still deferred. */
  #text = "";
  /** Timestamp of the deferred log call being serialized; null means the current time. */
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
  log(logger: Logger, serialize: LogFn, args: Parameters<LogFn>, level: number): void {
    const fields: unknown = args[0];
    const chars = estimateChars(fields);
    if (chars === null) {
      this.#serializeAll();
      serialize.apply(logger, args);
    } else {
      args[0] = { ...(fields as object) }; // Copy the log fields: the caller may mutate them before they are serialized.
      this.#calls.push({ logger, serialize, args, atMs: Date.now() });
      this.#callChars += chars;
    }
    if (level >= FLUSH_LEVEL || this.#text.length + this.#callChars >= BATCH_CHARS_MAX) this.flush();
    else this.#timer ??= setTimeout(() => this.flush(), BATCH_DELAY_MS).unref();
  }

  /** Receives a serialized line. Only pino may call this. */
  write(line: string): void {
    this.#text += line;
  }

  /** Writes all pending log lines. Must be called on process exit. */
  flush(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    this.#serializeAll();
    const text = this.#text;
    this.#text = "";
    if (text !== "") this.#out.write(text);
  }

  #serializeAll(): void {
    const calls = this.#calls;
    if (calls.length === 0) return;
    this.#calls = [];
    this.#callChars = 0;
    for (const { logger, serialize, args, atMs } of calls) {
      this.#atMs = atMs;
      serialize.apply(logger, args);
    }
    this.#atMs = null;
  }
}

/**
 * Estimates the length of a log line with these fields. Returns null if it must be serialized immediately, because a
 * non-primitive field could be mutated later.
 */
function estimateChars(fields: unknown): number | null {
  if (!isPlainObject(fields)) return null;
  let chars = LINE_OVERHEAD_CHARS;
  for (const value of Object.values(fields)) {
    if (typeof value === "string") chars += value.length;
    else if (typeof value === "object" || typeof value === "function") return null;
  }
  return chars;
}
