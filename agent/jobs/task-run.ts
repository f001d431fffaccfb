import { randomUUID } from "node:crypto";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostWork } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import {
  JOB_ANSWER_CHARS_MAX,
  JOB_LOG_CHARS_MAX,
  JOB_LOG_LINES_MAX,
  JOB_REPORT_LINES_MAX,
} from "#shared/registry/limits.ts";
import type { TaskOutcome } from "#shared/registry/records/job.ts";

/** First rules level at which jobs record how long their host tasks ran. */
const TIMED_SINCE = 3;
/** Retry delay for reporting a task's outcome to the registry. */
const RETRY_MS = 1000;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "state">;
  readonly clock: Clock;
  readonly log: Log;
}

/** Identifies a task in the registry, and holds its type and parameters. */
export interface TaskPlace {
  readonly id: number;
  readonly turn: number;
  readonly task: number;
  readonly work: string;
  readonly params: Readonly<Record<string, unknown>>;
}

/** Runs one task on this host, until its outcome is recorded in the registry. */
export class TaskRun {
  readonly place: TaskPlace;
  /** Resolves when the task and its reporting have finished. Never rejects. */
  readonly over: Promise<void>;
  readonly #deps: Deps;
  readonly #work: HostWork | null;
  /** Aborts the task handler. */
  readonly #stop = new AbortController();
  /** Aborts reporting, once the outcome is no longer needed. */
  readonly #abandoned = new AbortController();
  readonly #over = Promise.withResolvers<void>();
  readonly #lines: string[] = [];
  #telling: Promise<void> | null = null;

  /** @param work The task's handler, or null if this agent version has none. */
  constructor(deps: Deps, place: TaskPlace, work: HostWork | null) {
    this.#deps = deps;
    this.place = place;
    this.#work = work;
    this.over = this.#over.promise;
  }

  start(): void {
    void this.#run().finally(() => this.#over.resolve());
  }

  /** Aborts the task. Its outcome is still reported. */
  cancel(): void {
    this.#stop.abort();
  }

  abandon(): void {
    this.#stop.abort();
    this.#abandoned.abort();
  }

  async #run(): Promise<void> {
    const { clock } = this.#deps;
    const sinceMs = clock.monotonicMs();
    const outcome = await this.#outcome();
    const ran = Math.max(0, Math.round(clock.monotonicMs() - sinceMs));
    await this.#telling;
    await this.#report({ outcome, ran });
  }

  async #outcome(): Promise<TaskOutcome> {
    const { id, work, params } = this.place;
    const { signal } = this.#stop;
    if (signal.aborted) return STOPPED;
    try {
      if (this.#work === null) throw new AppError("unknown_command", { type: work });
      const result = await this.#work.carryOut({ job: id, params, signal, tell: (line) => this.#tell(line) });
      return fitting({ ok: true, result: result ?? null }) ?? { ok: true, result: null };
    } catch (error) {
      if (signal.aborted) return STOPPED;
      return (
        fitting({ ok: false, error: this.#refusalOf(error) }) ?? { ok: false, error: this.#incident(error) }
      );
    }
  }

  #refusalOf(error: unknown): Refusal {
    return error instanceof AppError ? error.toRefusal() : this.#incident(error);
  }

  #incident(error: unknown): Refusal {
    const { id, work } = this.place;
    const incident = randomUUID();
    this.#deps.log.error({ err: error, incident, job: id, work }, "job task failed unexpectedly");
    return { kind: "internal_error", facts: { incident } };
  }

  /** Appends a line to the job log. Lines added while a report is in flight are batched. */
  #tell(line: string): void {
    this.#lines.push(line.slice(0, JOB_LOG_CHARS_MAX));
    if (this.#lines.length > JOB_LOG_LINES_MAX) this.#lines.shift();
    this.#telling ??= this.#report(null).finally(() => {
      this.#telling = null;
    });
  }

  /** Submits the log lines, with the outcome in the last batch. Retries until committed or abandoned. */
  async #report(end: { readonly outcome: TaskOutcome; readonly ran: number } | null): Promise<void> {
    const { registry, clock, log } = this.#deps;
    const { id, turn, task } = this.place;
    const { signal } = this.#abandoned;
    for (;;) {
      if (signal.aborted || (end === null && this.#lines.length === 0)) return;
      const lines = this.#lines.splice(0, JOB_REPORT_LINES_MAX);
      const isLast = this.#lines.length === 0 && end !== null;
      const command = { type: "job.report", id, turn, task, log: lines } as const;
      try {
        // Older members drop the duration, so send it only once all members store it.
        const { ran, ...outcome } = end ?? {};
        const told = registry.state.level < TIMED_SINCE ? outcome : { ...outcome, ran };
        await registry.submit(isLast ? { ...command, ...told } : command, { by: "agent", signal });
        if (isLast) return;
      } catch (error) {
        if (signal.aborted) return;
        this.#lines.unshift(...lines);
        log.warn({ job: id, err: error }, "failed to report task progress");
        await clock.sleep(RETRY_MS, signal).catch(() => undefined);
      }
    }
  }
}

/** Outcome of an aborted task, which carries no error. */
const STOPPED: TaskOutcome = { ok: false, error: null };

/** Returns the outcome, or null if it exceeds the registry's size limit. */
function fitting(outcome: TaskOutcome): TaskOutcome | null {
  return JSON.stringify(outcome).length > JOB_ANSWER_CHARS_MAX ? null : outcome;
}
