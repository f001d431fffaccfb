import type { ClusterView, Controller } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { busyTimeoutMs, overdueOutcome } from "#shared/databases/plans/task-timeouts.ts";
import { SWITCHOVER_TASK } from "#shared/databases/plans/switchover.ts";
import {
  AWAIT_EXIT_TASK,
  AWAIT_REFERENCES_TASK,
  HOST_SILENCE_MS_MAX,
  lostHostOutcome,
} from "#shared/instances/before-release-plans.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { awaitedStep, liveJobs, nextJobTransition } from "#shared/registry/queries/jobs.ts";
import type { Job, JobStep } from "#shared/registry/records/job.ts";
import { READY_TASK } from "#shared/databases/plans/provisioning-tasks.ts";
import { AWAIT_BALANCERS_TASK } from "#shared/scaling-groups/balancer-wait.ts";
import { AWAIT_HEALTH_TASK } from "#shared/instances/health-wait.ts";

interface Deps {
  readonly registry: Pick<Registry, "submit">;
  readonly log: Log;
}

type Expiry = CommandOf<"job.expire"> | CommandOf<"job.report">;

/** A waiting job step as first observed by this leader. Times are monotonic. */
interface ObservedStep {
  readonly turn: number;
  readonly sinceMs: number;
  /** Last time that all hosts the job step waits for were alive. */
  lastAliveMs: number;
}

/**
 * Tasks that are pointless once their host is lost, because the cluster then does the same automatically. Other tasks
 * wait for the host to reboot, except those of `before_release`.
 */
const FAIL_FAST_TASKS: readonly string[] = [SWITCHOVER_TASK, READY_TASK];
/** How long a task that fails once its host is lost, such as a switchover, waits for a restarting agent. */
const FAIL_FAST_GRACE_MS = 3000;
const RELEASE_TASKS: readonly string[] = [AWAIT_REFERENCES_TASK, AWAIT_EXIT_TASK];
const SILENCE_MS_MAX = new Map([
  ...FAIL_FAST_TASKS.map((work) => [work, FAIL_FAST_GRACE_MS] as const),
  ...[...RELEASE_TASKS, AWAIT_HEALTH_TASK, AWAIT_BALANCERS_TASK].map(
    (work) => [work, HOST_SILENCE_MS_MAX] as const,
  ),
]);

/**
 * Advances jobs whose condition is met and expires overdue steps. All other job transitions happen within the log
 * entries that cause them, so a leader crash leaves nothing half done. Timeouts count only time observed by this
 * leader.
 */
export class JobController implements Controller {
  readonly #deps: Deps;
  readonly #seen = new Map<number, ObservedStep>();
  #isChanging = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Advances or expires jobs, submitting one change at a time. Later runs handle the rest. */
  run({ state, nowMs, alive }: ClusterView): void {
    const live = liveJobs(state);
    for (const id of this.#seen.keys()) if (!live.some((job) => job.id === id)) this.#seen.delete(id);
    let overdue: { readonly command: Expiry; readonly isExpected: boolean } | null = null;
    for (const job of live) {
      const { id, turn } = job;
      const timeoutMs = timeoutOf(job);
      if (timeoutMs === null) continue;
      const known = this.#seen.get(id);
      if (known?.turn !== turn) {
        this.#seen.set(id, { turn, sinceMs: nowMs, lastAliveMs: nowMs });
        continue;
      }
      const step = awaitedStep(job);
      if (areHostsAlive(step, alive)) known.lastAliveMs = nowMs;
      const limitMs = step?.do === "hosts" ? busyTimeoutMs(step) : timeoutMs;
      const silenceMs = (step?.do === "hosts" ? SILENCE_MS_MAX.get(step.work) : undefined) ?? timeoutMs;
      if (nowMs - known.sinceMs >= limitMs || nowMs - known.lastAliveMs >= silenceMs)
        overdue ??= { command: expiryOf(state, job, alive), isExpected: endsByTime(step) };
    }
    if (this.#isChanging) return;
    if (overdue?.isExpected === false) this.#deps.log.warn({ job: overdue.command.id }, "job step timed out");
    if (overdue !== null) this.#submit(overdue.command);
    else if (nextJobTransition(state) !== null) this.#submit({ type: "job.advance" });
  }

  reset(): void {
    this.#seen.clear();
  }

  #submit(command: Expiry | CommandOf<"job.advance">): void {
    const { registry, log } = this.#deps;
    this.#isChanging = true;
    void registry
      .submit(command, { by: "agent" })
      .catch((error: unknown) => log.warn({ err: error }, "failed to advance jobs"))
      .finally(() => {
        this.#isChanging = false;
      });
  }
}

/** Returns the timeout of a job's current step in milliseconds, or null if the step is not waiting. */
function timeoutOf(job: Job): number | null {
  const step = awaitedStep(job);
  if (step?.do === "pause") return step.ms;
  return step?.do === "hosts" || step?.do === "until" || step?.do === "plan" ? step.timeout_ms : null;
}

function areHostsAlive(step: JobStep | null, alive: ReadonlySet<MemberId>): boolean {
  return step?.do !== "hosts" || step.tasks.every(({ peer, outcome }) => outcome !== null || alive.has(peer));
}

/** Returns a report for an overdue task if the registry shows its outcome, otherwise a step timeout. */
function expiryOf(state: ClusterView["state"], job: Job, alive: ReadonlySet<MemberId>): Expiry {
  const { id, turn } = job;
  const step = awaitedStep(job);
  if (step?.do === "hosts")
    for (const [task, pending] of step.tasks.entries()) {
      if (pending.outcome !== null) continue;
      const outcome =
        RELEASE_TASKS.includes(step.work) && !alive.has(pending.peer)
          ? lostHostOutcome(nameOf(state, pending.peer), pending.params)
          : overdueOutcome(state, id, step.work, pending);
      if (outcome !== null) return { type: "job.report", id, turn, task, outcome };
    }
  return { type: "job.expire", id, turn };
}

function endsByTime(step: JobStep | null): boolean {
  return step?.do === "pause" || (step?.do === "until" && step.lenient === true);
}
