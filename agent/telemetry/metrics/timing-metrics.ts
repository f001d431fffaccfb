import { Counter, Histogram, type Metric } from "prom-client";

import type { Clock } from "#agent/ports/clock.ts";
import type { Timings } from "#agent/ports/metrics.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { LogStore } from "#agent/ports/cluster-stores.ts";
import { hasEnded } from "#shared/registry/records/job.ts";

/** Job duration buckets. Registry-only steps are instant, while disk copies take hours. */
const JOB_BUCKETS = [0.1, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 1800, 7200];
/** Histogram buckets for the duration of a controller run, which blocks all other work on the leader. */
const RUN_BUCKETS = [0.001, 0.005, 0.025, 0.1, 0.5];
const CALL_BUCKETS = [0.01, 0.1, 0.5, 1, 5, 30, 120];
/** Write latency buckets, from a sub-millisecond fsync to the write timeout of a few seconds. */
const WRITE_BUCKETS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5];

/** Values of the public `call` metric label that differ from the name of the driver's method. */
const CALL_LABELS: Readonly<Record<string, string>> = {
  clearState: "forget",
  disconnectWriters: "dismissWriters",
  diskUsageBytes: "taken",
  fenceWrites: "seal",
  finishMigration: "conclude",
  flush: "writeOut",
  hotPlug: "adjust",
  inspect: "see",
  killAndKeepStopped: "end",
  list: "known",
  readOutput: "printed",
  renewLease: "prolong",
  requestStop: "ask",
  resetDataState: "forget",
  setLimits: "limit",
  validateOptions: "judge",
  waitForIncomingMigration: "untilArrived",
};

/** Duration metrics for writes, jobs, controllers, and database and instance drivers. */
export class TimingMetrics implements Timings {
  readonly #commits = histogram({
    name: "muster_registry_commit_duration_seconds",
    help: "Time from when this agent submits a command until it is applied here, or given up.",
    labelNames: ["outcome"],
    buckets: WRITE_BUCKETS,
  });
  readonly #syncs = histogram({
    name: "muster_store_fsync_duration_seconds",
    help: "Time in which a batch of the log was written and synced to this host's disk.",
    labelNames: [],
    buckets: WRITE_BUCKETS,
  });
  readonly #jobs = histogram({
    name: "muster_job_duration_seconds",
    help: "Time from a job's receipt to its end. Counted by the agent that leads then.",
    labelNames: ["status"],
    buckets: JOB_BUCKETS,
  });
  readonly #steps = histogram({
    name: "muster_job_step_duration_seconds",
    help: "What the time of ended jobs went into. Counted by the agent that leads then.",
    labelNames: ["kind"],
    buckets: JOB_BUCKETS,
  });
  readonly #runs = histogram({
    name: "muster_duty_run_duration_seconds",
    help: "Time in which a duty of the leader looked at the cluster.",
    labelNames: ["duty"],
    buckets: RUN_BUCKETS,
  });
  readonly #changes = histogram({
    name: "muster_duty_change_duration_seconds",
    help: "Time until a change of the registry was answered that a duty of the leader had asked for.",
    labelNames: ["duty"],
    buckets: CALL_BUCKETS,
  });
  readonly #calls = histogram({
    name: "muster_driver_call_duration_seconds",
    help: "Time that calls of drivers took, whether they worked or not.",
    labelNames: ["driver", "call"],
    buckets: CALL_BUCKETS,
  });
  readonly #failures = new Counter({
    name: "muster_driver_call_failures_total",
    help: "Calls of drivers that have failed.",
    labelNames: ["driver", "call"],
    registers: [],
  });

  readonly #others: Metric[] = [];

  get all(): readonly Metric[] {
    const own = [this.#jobs, this.#steps, this.#runs, this.#changes, this.#calls, this.#failures];
    return [this.#commits, this.#syncs, ...own, ...this.#others];
  }

  add(metrics: readonly Metric[]): void {
    this.#others.push(...metrics);
  }

  /** Counts each finished job once per cluster, except jobs that end during a leader change. */
  watchJobs(registry: Pick<Registry, "watch" | "state" | "status">): Disposable {
    return registry.watch(["jobs"], (changes) => {
      for (const { id, op } of changes ?? []) {
        const job = op === "set" ? registry.state.jobs.get(Number(id)) : undefined;
        if (job === undefined || !hasEnded(job) || registry.status().role !== "leader") continue;
        const { status, receivedAt, endedAt, times = [] } = job;
        this.#jobs.observe({ status }, ((endedAt ?? receivedAt) - receivedAt) / 1000);
        for (const { do: kind, ms = 0 } of times) this.#steps.observe({ kind }, ms / 1000);
      }
    });
  }

  timedLog(log: LogStore, clock: Pick<Clock, "monotonicMs">): LogStore {
    return {
      load: () => log.load(),
      compact: (upTo) => log.compact(upTo),
      reset: (hardState) => log.reset(hardState),
      append: async (batch) => {
        const sinceMs = clock.monotonicMs();
        await log.append(batch);
        if (batch.sync) this.#syncs.observe((clock.monotonicMs() - sinceMs) / 1000);
      },
    };
  }

  recordCommit(outcome: string, seconds: number): void {
    this.#commits.observe({ outcome }, seconds);
  }

  recordControllerRun(controller: string, seconds: number): void {
    this.#runs.observe({ duty: controller }, seconds);
  }

  recordControllerChange(controller: string, seconds: number): void {
    this.#changes.observe({ duty: controller }, seconds);
  }

  recordDriverCall(
    driver: string,
    method: string,
    { seconds, ok }: { readonly seconds: number; readonly ok: boolean },
  ): void {
    const call = CALL_LABELS[method] ?? method;
    this.#calls.observe({ driver, call }, seconds);
    if (!ok) this.#failures.inc({ driver, call });
  }
}

function histogram<L extends string>(of: {
  readonly name: string;
  readonly help: string;
  readonly labelNames: L[];
  readonly buckets: number[];
}): Histogram<L> {
  return new Histogram({ ...of, registers: [] });
}
