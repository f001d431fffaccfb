import { randomUUID } from "node:crypto";

import type { Clock } from "#agent/ports/clock.ts";
import type { TaskHandler } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import {
  JOB_RESPONSE_CHARS_MAX,
  JOB_LOG_CHARS_MAX,
  JOB_LOG_LINES_MAX,
  JOB_REPORT_LINES_MAX,
} from "#shared/registry/limits.ts";
import type { TaskOutcome } from "#shared/registry/records/job.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { asTransient } from "./transient-errors.ts";

const REPORT_RETRY_MS = 1000;
const RERUN_MS = 250;
const RERUN_MS_MAX = 15_000;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "state">;
  readonly clock: Clock;
  readonly log: Log;
}

export interface TaskRef {
  readonly id: number;
  readonly turn: number;
  readonly task: number;
  readonly work: string;
  readonly params: Readonly<Record<string, unknown>>;
}

/** Runs one task on this host, until its outcome is recorded in the registry. */
export class TaskRun {
  readonly ref: TaskRef;
  /** Resolves when the task and its reporting have finished. Never rejects. */
  readonly finished: Promise<void>;
  readonly #deps: Deps;
  readonly #handler: TaskHandler | null;
  /** Aborts the task handler. */
  readonly #stop = new AbortController();
  /** Aborts reporting the task's outcome to the registry, once it is no longer needed. */
  readonly #abandoned = new AbortController();
  readonly #finished = Promise.withResolvers<void>();
  readonly #lines: string[] = [];
  #pendingReport: Promise<void> | null = null;

  /** @param work The task's handler, or null if this agent version has none. */
  constructor(deps: Deps, ref: TaskRef, work: TaskHandler | null) {
    this.#deps = deps;
    this.ref = ref;
    this.#handler = work;
    this.finished = this.#finished.promise;
  }

  start(): void {
    void this.#run().finally(() => this.#finished.resolve());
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
    await this.#pendingReport;
    await this.#report({ outcome, ran });
  }

  async #outcome(): Promise<TaskOutcome> {
    const { work } = this.ref;
    const { signal } = this.#stop;
    if (signal.aborted) return STOPPED;
    try {
      if (this.#handler === null) throw new AppError("unknown_command", { type: work });
      const result = await this.#execute(this.#handler);
      return withinSizeLimit({ ok: true, result: result ?? null }) ?? { ok: true, result: null };
    } catch (error) {
      if (signal.aborted) return STOPPED;
      const refusal = error instanceof AppError ? error.toRefusal() : this.#incident(error);
      return withinSizeLimit({ ok: false, error: refusal }) ?? { ok: false, error: this.#incident(error) };
    }
  }

  /** Runs the handler, and again after each transient error. The leader ends that at the step's deadline. */
  async #execute(handler: TaskHandler): Promise<unknown> {
    const { clock, log } = this.#deps;
    const { id, work, params } = this.ref;
    const { signal } = this.#stop;
    const appendLog = (line: string): void => this.#appendLog(line);
    let streak = { count: 0, sinceMs: 0, text: "" };
    for (;;) {
      const startedMs = clock.monotonicMs();
      try {
        return await handler.execute({ job: id, params, signal, appendLog });
      } catch (error) {
        const transient = asTransient(work, error);
        if (transient === null || signal.aborted) throw error;
        const { text, retryMsMax } = transient;
        const nowMs = clock.monotonicMs();
        // An attempt that lasted long has got past the earlier errors.
        if (streak.text !== text || nowMs - startedMs >= retryMsMax)
          streak = { count: 0, sinceMs: nowMs, text };
        if (nowMs - streak.sinceMs >= retryMsMax) throw error;
        log.warn({ job: id, work, err: error }, "job task failed for a transient reason; retrying");
        appendLog(`${text}; trying again.`);
        // Once the line is committed, the cluster works again, and a late command that expects the job's former version is refused.
        await this.#pendingReport;
        await clock.sleep(backoffMs(streak.count, RERUN_MS, RERUN_MS_MAX), signal);
        streak.count += 1;
      }
    }
  }

  #incident(error: unknown): Refusal {
    const { id, work } = this.ref;
    const incident = randomUUID();
    this.#deps.log.error({ err: error, incident, job: id, work }, "job task failed unexpectedly");
    return { kind: "internal_error", facts: { incident } };
  }

  /** Appends a line to the job log. Lines added while a report is in flight are batched. */
  #appendLog(line: string): void {
    this.#lines.push(line.slice(0, JOB_LOG_CHARS_MAX));
    if (this.#lines.length > JOB_LOG_LINES_MAX) this.#lines.shift();
    this.#pendingReport ??= this.#report(null).finally(() => {
      this.#pendingReport = null;
    });
  }

  /** Submits a task's log lines, with its outcome in the last batch. Retries until committed or abandoned. */
  async #report(end: { readonly outcome: TaskOutcome; readonly ran: number } | null): Promise<void> {
    const { registry, clock, log } = this.#deps;
    const { id, turn, task } = this.ref;
    const { signal } = this.#abandoned;
    for (;;) {
      if (signal.aborted || (end === null && this.#lines.length === 0)) return;
      const lines = this.#lines.splice(0, JOB_REPORT_LINES_MAX);
      const isLast = this.#lines.length === 0 && end !== null;
      const command = { type: "job.report", id, turn, task, log: lines } as const;
      try {
        // Older members drop a task's duration, so send it only once all members store it.
        const { ran, ...outcome } = end ?? {};
        const reportFields = { ...outcome, ran };
        await registry.submit(isLast ? { ...command, ...reportFields } : command, { by: "agent", signal });
        if (isLast) return;
      } catch (error) {
        if (signal.aborted) return;
        this.#lines.unshift(...lines);
        log.warn({ job: id, err: error }, "failed to report task progress");
        await clock.sleep(REPORT_RETRY_MS, signal).catch(() => undefined);
      }
    }
  }
}

const STOPPED: TaskOutcome = { ok: false, error: null };

function withinSizeLimit(outcome: TaskOutcome): TaskOutcome | null {
  return JSON.stringify(outcome).length > JOB_RESPONSE_CHARS_MAX ? null : outcome;
}
