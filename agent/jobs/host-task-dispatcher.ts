import type { Clock } from "#agent/ports/clock.ts";
import type { TaskHandler } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { awaitedStep } from "#shared/registry/queries/jobs.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { TaskRun, type TaskRef } from "./single-task-runner.ts";

/** Limit on concurrent tasks per host. Further tasks are queued. */
const TASKS_MAX = 32;

interface Deps {
  readonly registry: Registry;
  readonly clock: Clock;
  readonly log: Log;
}

/**
 * Runs the job tasks assigned to this host. All state is in the registry: tasks without an outcome are rerun after a
 * restart, and leader changes have no effect.
 */
export class HostTasks implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #self: MemberId;
  readonly #handlers: ReadonlyMap<string, TaskHandler>;
  readonly #runs = new Map<string, TaskRun>();
  /** Ids of jobs with a queued task for this host. */
  readonly #waiting = new Set<number>();
  #subscription: Disposable | null = null;

  constructor(deps: Deps, options: { readonly self: MemberId; readonly handlers: readonly TaskHandler[] }) {
    this.#deps = deps;
    this.#self = options.self;
    this.#handlers = new Map(options.handlers.map((handler) => [handler.name, handler]));
  }

  start(): void {
    this.#subscription = this.#deps.registry.watch(["jobs"], (changes) => {
      if (changes === null) this.#reconcileAll();
      else for (const { id } of changes) this.#reconcileJob(Number(id));
    });
    this.#reconcileAll();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#subscription?.[Symbol.dispose]();
    const runs = [...this.#runs.values()];
    this.#runs.clear();
    for (const run of runs) run.abandon();
    await Promise.all(runs.map(({ finished }) => finished));
  }

  #reconcileAll(): void {
    const { jobs } = this.#deps.registry.state;
    for (const { ref } of this.#runs.values()) if (!jobs.has(ref.id)) this.#reconcileJob(ref.id);
    for (const id of jobs.keys()) this.#reconcileJob(id);
  }

  /** Starts the job's pending tasks on this host and abandons those no longer needed. */
  #reconcileJob(id: number): void {
    const job = this.#deps.registry.state.jobs.get(id);
    const desired = job === undefined ? new Map<string, TaskRef>() : tasksOf(job, this.#self);
    for (const [key, run] of this.#runs) {
      if (run.ref.id !== id) continue;
      if (!desired.has(key)) {
        this.#runs.delete(key);
        run.abandon();
      } else if (job?.status === "canceling") run.cancel();
    }
    this.#waiting.delete(id);
    for (const [key, ref] of desired) {
      if (this.#runs.has(key)) continue;
      if (this.#runs.size >= TASKS_MAX) this.#waiting.add(id);
      else this.#begin(key, ref, job?.status === "canceling");
    }
  }

  #begin(key: string, ref: TaskRef, isCanceled: boolean): void {
    const run = new TaskRun(this.#deps, ref, this.#handlers.get(ref.work) ?? null);
    this.#runs.set(key, run);
    if (isCanceled) run.cancel();
    run.start();
    void this.#releaseWhenDone(key, run);
  }

  async #releaseWhenDone(key: string, run: TaskRun): Promise<void> {
    await run.finished;
    if (this.#runs.get(key) === run) this.#runs.delete(key);
    const [next] = this.#waiting;
    if (next !== undefined) this.#reconcileJob(next);
  }
}

/** Returns this host's unfinished tasks in a job, under keys that are never reused. */
function tasksOf(job: Job, self: MemberId): Map<string, TaskRef> {
  const step = awaitedStep(job);
  const tasks = new Map<string, TaskRef>();
  if (step?.do !== "hosts") return tasks;
  const { id, turn } = job;
  for (const [task, { peer, params, outcome }] of step.tasks.entries()) {
    if (peer !== self || outcome !== null) continue;
    tasks.set(`${id}/${turn}/${task}`, { id, turn, task, work: step.work, params });
  }
  return tasks;
}
