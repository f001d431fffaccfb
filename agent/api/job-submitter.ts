import { randomInt } from "node:crypto";

import { ChangeWaiters } from "./blocking-read-waiters.ts";
import type { Commands, Jobs, Principal, WriteContext } from "./ports.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { failsAtOnce } from "#shared/jobs/immediate-failure.ts";
import { jobOf } from "#shared/jobs/job-list.ts";
import { jobCommand, type JobSpec } from "#shared/jobs/job-spec.ts";
import { INDEX_WAITERS_MAX, JOB_WAIT_MS_MAX } from "#shared/lib/limits.ts";
import { Prng } from "#shared/lib/prng.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { prepareJob } from "#shared/planner/job-planner.ts";
import { hasEnded, type Job, type JobStatus } from "#shared/registry/records/job.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

interface Deps {
  readonly membership: Pick<Membership, "view">;
  readonly commands: Pick<Commands, "submit">;
  readonly registry: Registry;
  readonly clock: Clock;
}

/** Implements the APIs' job port on top of registry commands and change events. */
export class ApiJobs implements Jobs, Disposable {
  readonly #deps: Deps;
  readonly #waiters: ChangeWaiters;
  readonly #slots = new FairShareLimiter(INDEX_WAITERS_MAX);
  #closed = false;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#waiters = new ChangeWaiters(deps);
  }

  start(): void {
    this.#waiters.start();
  }

  async submit(spec: JobSpec, context: WriteContext): Promise<number> {
    const { commands, registry, membership, clock } = this.#deps;
    const { state } = registry;
    const random = new Prng(randomInt(2 ** 32));
    const planning = { clusterView: { registry: state, membership }, at: clock.now(), random };
    const prepared = prepareJob(planning, spec);
    if (context.attempt !== undefined && failsAtOnce(state, prepared, planning.at))
      context.attempt.beforeRefusal();
    // A plan made on this agent is valid only for the scaling group's current version.
    const cluster = prepared === spec ? undefined : spec.ops[0]?.params["cluster"];
    const version = typeof cluster === "string" ? versionOf(state, SCALING_GROUPS_TOPIC, cluster) : null;
    const expect =
      version === null
        ? {}
        : { expect: { topic: SCALING_GROUPS_TOPIC, id: String(cluster), version } as const };
    const { result } = await commands.submit(jobCommand(prepared, context.by), { ...expect, ...context });
    return result.value.id;
  }

  async cancel(id: number, context: WriteContext): Promise<JobStatus> {
    const { result } = await this.#deps.commands.submit({ type: "job.cancel", id }, context);
    return result.value.status;
  }

  async wait(
    id: number,
    hasChanged: (job: Job) => boolean,
    options: { readonly by: Principal; readonly signal: AbortSignal; readonly timeoutMs?: number },
  ): Promise<Job | null> {
    const { registry, clock } = this.#deps;
    const { by, signal, timeoutMs = JOB_WAIT_MS_MAX } = options;
    const release = this.#slots.take(by.name);
    if (release === null)
      throw new AppError("overloaded", { what: "the number of clients waiting for jobs" });
    const subject = { kind: "record", topic: "jobs", id: String(id) } as const;
    const untilMs = clock.monotonicMs() + Math.min(timeoutMs, JOB_WAIT_MS_MAX);
    try {
      for (;;) {
        const job = jobOf(registry.state, id);
        const leftMs = untilMs - clock.monotonicMs();
        if (job === null || hasEnded(job) || hasChanged(job) || leftMs <= 0 || this.#closed) return job;
        const version = versionOf(registry.state, "jobs", String(id));
        await this.#waiters.wait(subject, version, { timeoutMs: leftMs, signal });
      }
    } finally {
      release();
    }
  }

  [Symbol.dispose](): void {
    this.#closed = true;
    this.#waiters[Symbol.dispose]();
  }
}
