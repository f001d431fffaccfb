import { randomBytes } from "node:crypto";

import type { KeptLog, LogPart, LogText } from "#agent/ports/log.ts";
import { LOG_BYTES_MAX } from "#shared/lib/limits.ts";
import { visible } from "#shared/lib/visible.ts";

const LINE_END = 0x0a;
/** Longer lines are cut. Characters, each of which takes three bytes at most. */
const LINE_CHARS_MAX = 8 * 1024;
/** A value that needs no quotes. */
const BARE = /^[\w./:@+-]+$/;

/**
 * The newest lines of the agent's log, as they were written: their secrets are masked already. When it is full the older half goes, so a
 * line costs one copy and leaves nothing to collect.
 */
export class KeptLines implements KeptLog {
  readonly #bytes = Buffer.alloc(LOG_BYTES_MAX);
  #length = 0;
  /** Bytes that have gone. */
  #dropped = 0;
  /** Tells this process's cursors from those of the one before. */
  readonly #life = randomBytes(4).toString("hex");
  readonly #waiting = new Set<() => void>();
  readonly #host: string;

  /** @param host stands on every line, and is not shown */
  constructor(host: string) {
    this.#host = host;
  }

  /** A line of JSON with its end. */
  add(line: string): void {
    const kept = line.length > LINE_CHARS_MAX ? `${line.slice(0, LINE_CHARS_MAX)}…\n` : line;
    if (this.#length + 3 * kept.length > LOG_BYTES_MAX) {
      const from = this.#bytes.indexOf(LINE_END, this.#length >> 1) + 1;
      this.#bytes.copyWithin(0, from, this.#length);
      this.#length -= from;
      this.#dropped += from;
    }
    this.#length += this.#bytes.write(kept, this.#length);
    for (const wake of this.#waiting) wake();
  }

  read({ lines, cursor }: LogPart): LogText {
    const [life, offset] = cursor.split(".");
    const from = life === this.#life ? Math.max(0, Number(offset) - this.#dropped) : 0;
    const all = this.#bytes.toString("utf8", from, this.#length).split("\n").slice(0, -1);
    const text = (cursor === "" ? all.slice(-lines) : all).map(
      (line) => `${visible(readable(line, this.#host))}\n`,
    );
    return { text: text.join(""), cursor: this.#cursor };
  }

  async beyond(cursor: string, signal: AbortSignal): Promise<void> {
    if (cursor !== this.#cursor || signal.aborted) return;
    await new Promise<void>((resolve) => {
      const wake = (): void => {
        this.#waiting.delete(wake);
        signal.removeEventListener("abort", wake);
        resolve();
      };
      this.#waiting.add(wake);
      signal.addEventListener("abort", wake);
    });
  }

  get #cursor(): string {
    return `${this.#life}.${this.#dropped + this.#length}`;
  }
}

/** `2026-01-01T00:00:00.000Z INFO api: request status=201`. A line that was cut stays as it is. */
function readable(line: string, host: string): string {
  let fields: Record<string, unknown>;
  try {
    fields = JSON.parse(line) as typeof fields;
  } catch {
    return line;
  }
  const { time, level, part, msg, pid: _pid, ...rest } = fields;
  const words = (value: unknown): string =>
    typeof value === "string" && BARE.test(value) ? value : JSON.stringify(value);
  const others = Object.entries(rest).filter(([name, value]) => name !== "host" || value !== host);
  return [
    words(time),
    words(level).toUpperCase(),
    ...(part === undefined ? [] : [`${words(part)}:`]),
    ...(typeof msg === "string" ? [msg] : []),
    ...others.map(([name, value]) => `${name}=${words(value)}`),
  ].join(" ");
}
