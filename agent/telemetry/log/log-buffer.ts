import { randomBytes } from "node:crypto";

import type { RecentLog, LogRange, LogText } from "#agent/ports/log.ts";
import { LOG_BYTES_MAX } from "#shared/lib/limits.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

const LINE_END = 0x0a;
/** Longer log lines are truncated. Each character takes at most three bytes. */
const LINE_CHARS_MAX = 8 * 1024;
const UNQUOTED_VALUE = /^[\w./:@+-]+$/;

/**
 * In-memory buffer of the agent's latest log lines, with secrets already masked. When full it drops the older half, so
 * each line costs one copy and creates no garbage.
 */
export class LogLineBuffer implements RecentLog {
  readonly #bytes = Buffer.alloc(LOG_BYTES_MAX);
  #length = 0;
  #evictedBytes = 0;
  /** Distinguishes this process's log cursors from those issued before a restart. */
  readonly #runId = randomBytes(4).toString("hex");
  readonly #waiters = new Set<() => void>();
  readonly #host: string;

  /** @param host This host's name, which is on every log line and is omitted from the output. */
  constructor(host: string) {
    this.#host = host;
  }

  /** Appends a JSON log line, which must include its trailing newline. */
  add(line: string): void {
    const truncated = line.length > LINE_CHARS_MAX ? `${line.slice(0, LINE_CHARS_MAX)}…\n` : line;
    if (this.#length + 3 * truncated.length > LOG_BYTES_MAX) {
      const from = this.#bytes.indexOf(LINE_END, this.#length >> 1) + 1;
      this.#bytes.copyWithin(0, from, this.#length);
      this.#length -= from;
      this.#evictedBytes += from;
    }
    this.#length += this.#bytes.write(truncated, this.#length);
    for (const wake of this.#waiters) wake();
  }

  read({ lines, cursor }: LogRange): LogText {
    const [runId, offset] = cursor.split(".");
    const from = runId === this.#runId ? Math.max(0, Number(offset) - this.#evictedBytes) : 0;
    const all = this.#bytes.toString("utf8", from, this.#length).split("\n").slice(0, -1);
    const text = (cursor === "" ? all.slice(-lines) : all)
      .flatMap((line) => formatLine(line, this.#host))
      .map((line) => `${escapeControls(line)}\n`);
    return { text: text.join(""), cursor: this.#cursor };
  }

  async waitForMore(cursor: string, signal: AbortSignal): Promise<void> {
    if (cursor !== this.#cursor || signal.aborted) return;
    await new Promise<void>((resolve) => {
      const wake = (): void => {
        this.#waiters.delete(wake);
        signal.removeEventListener("abort", wake);
        resolve();
      };
      this.#waiters.add(wake);
      signal.addEventListener("abort", wake);
    });
  }

  get #cursor(): string {
    return `${this.#runId}.${this.#evictedBytes + this.#length}`;
  }
}

/**
 * Formats JSON as `2026-01-01T00:00:00.000Z INFO api: request status=201`, followed by the indented frames of a stack
 * trace. An error is shown by its message. Truncated lines pass through.
 */
function formatLine(line: string, host: string): readonly string[] {
  let fields: Record<string, unknown>;
  try {
    fields = JSON.parse(line) as typeof fields;
  } catch {
    return [line];
  }
  const { time, level, part, msg, pid: _pid, ...rest } = fields;
  const formatValue = (value: unknown): string =>
    typeof value === "string" && UNQUOTED_VALUE.test(value) ? value : JSON.stringify(value);
  const others = Object.entries(rest).filter(([name, value]) => name !== "host" || value !== host);
  const frames = others.flatMap(([, value]) => asError(value)?.stack?.match(/^ {4}at .*/gm) ?? []);
  const head = [
    formatValue(time),
    formatValue(level).toUpperCase(),
    ...(part === undefined ? [] : [`${formatValue(part)}:`]),
    ...(typeof msg === "string" ? [msg] : []),
    ...others.map(([name, value]) => `${name}=${formatValue(asError(value)?.message ?? value)}`),
  ];
  return [head.join(" "), ...frames];
}

/** Recognizes an error as agent/telemetry/log/error-fields.ts describes it. */
function asError(value: unknown): { readonly message: string; readonly stack: string | null } | null {
  const { type, message, stack } = (value ?? {}) as Readonly<Record<string, unknown>>;
  if (typeof type !== "string" || typeof message !== "string" || message === "") return null;
  return typeof stack === "string" ? { message: `${type}: ${message}`, stack } : { message, stack: null };
}
