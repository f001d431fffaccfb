import type { FastifyBaseLogger, FastifyContextConfig, FastifyInstance } from "fastify";

import { callerOf, isInternalRequest, sourceOf } from "#agent/api/auth/caller-network-origin.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { isTrusted } from "./caller-reach.ts";

type Level = "trace" | "debug" | "info" | "warn" | "error";

/** Adapts the agent's log to Fastify. Per-request child loggers are created lazily, as most are never used. */
export class RequestLog implements FastifyBaseLogger {
  readonly level = "info";
  readonly #make: () => Log;
  #log: Log | null = null;

  constructor(make: () => Log) {
    this.#make = make;
  }

  child(fields: Record<string, unknown>): RequestLog {
    return new RequestLog(() => this.#make().child(fields));
  }

  trace(first: unknown, text?: unknown): void {
    this.#write("trace", first, text);
  }

  debug(first: unknown, text?: unknown): void {
    this.#write("debug", first, text);
  }

  info(first: unknown, text?: unknown): void {
    this.#write("info", first, text);
  }

  warn(first: unknown, text?: unknown): void {
    this.#write("warn", first, text);
  }

  error(first: unknown, text?: unknown): void {
    this.#write("error", first, text);
  }

  fatal(first: unknown, text?: unknown): void {
    this.#write("error", first, text);
  }

  silent(): void {
    // Fastify requires this no-op log level.
  }

  #write(level: Level, first: unknown, text: unknown): void {
    const fields = typeof first === "object" && first !== null ? first : {};
    const message = typeof text === "string" ? text : typeof first === "string" ? first : "";
    (this.#log ??= this.#make())[level](fields, message);
  }
}

declare module "fastify" {
  interface FastifyContextConfig {
    /**
     * Lowers a route's log level. `probe`: polled every few seconds, and 503 is a normal result. `stream`: long-lived,
     * so never logged as slow.
     */
    routine?: "probe" | "stream";
  }
}

/** Receiver ids are redacted from logs: knowing one is enough to scale its cluster. */
const RECEIVER = /(\/(?:webhooks|receivers)\/)[^/]+/;
/** Successful reads slower than this are logged at `info`. */
const SLOW_MS = 1000;
/** Lines per minute and dialect for anonymous callers and viewers; the rest go to `debug`. In a flood, journald would drop audit lines too. */
const UNPRIVILEGED_LINES_MAX = 300;

/**
 * Logs one line per request, without query, headers or body, which may hold secrets. Uses the root logger, since a pino
 * child costs more than a suppressed line.
 */
export function registerRequestLog(
  app: FastifyInstance,
  { log, clock }: { readonly log: Log; readonly clock: Clock },
): void {
  const counted = app.routeState(() => ({ minute: 0, lines: 0 }));
  const exceedsLimit = (): boolean => {
    const minute = Math.floor(clock.monotonicMs() / 60_000);
    counted.lines = minute === counted.minute ? counted.lines + 1 : 1;
    counted.minute = minute;
    return counted.lines > UNPRIVILEGED_LINES_MAX;
  };
  app.addHook("onResponse", (request, reply, done) => {
    if (isInternalRequest(request)) return done();
    const { method } = request;
    const routine = request.waited ? "stream" : request.routeOptions.config.routine;
    const status = reply.statusCode;
    const ms = Math.round(reply.elapsedTime * 1000) / 1000;
    const level = requestLevel({ method, status, ms, routine });
    log[level !== "debug" && !isTrusted(request) && exceedsLimit() ? "debug" : level](
      {
        request: request.id,
        method,
        path: pathOf(request.url).replace(RECEIVER, "$1…"),
        status,
        ms,
        from: sourceOf(callerOf(request)),
        user: request.principal?.name,
      },
      "request",
    );
    done();
  });
}

export function requestLevel(completed: {
  readonly method: string;
  readonly status: number;
  readonly ms: number;
  readonly routine: FastifyContextConfig["routine"];
}): "warn" | "info" | "debug" {
  const { method, status, ms, routine } = completed;
  if (routine === "probe") return "debug";
  if (status >= 500) return "warn";
  if (status >= 400 || (method !== "GET" && method !== "HEAD")) return "info";
  return ms > SLOW_MS && routine !== "stream" ? "info" : "debug";
}

export function pathOf(url: string): string {
  const end = url.indexOf("?");
  return end < 0 ? url : url.slice(0, end);
}
