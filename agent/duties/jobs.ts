import type { ClusterView, Duty } from "#agent/ports/duties.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { SWITCH } from "#shared/databases/switching.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { CommandOf } from "#shared/registry/commands.ts";
import { awaitedStep, liveJobs, nextMove } from "#shared/registry/queries/jobs.ts";
import type { Job, JobStep } from "#shared/registry/records/job.ts";

interface Deps {
  readonly registry: Pick<Registry, "submit">;
  readonly log: Log;
}

/** A step that waits, as this leader first saw it. Monotonic. */
interface Seen {
  readonly turn: number;
  readonly sinceMs: number;
  /** When it last had a host that answers, or needed none. */
  heardMs: number;
}

/** Work that is pointless once its host is lost: the cluster does by itself what it was to do. All other work waits for a host that reboots. */
const PRESSING: readonly string[] = [SWITCH];
/** How long it waits for an agent that restarts. Milliseconds. */
const LOST_MS = 3000;

/**
 * Makes jobs go on whose condition has come about, and ends steps that take too long. All else that becomes of jobs is done in the log entries that
 * change them, so a leader that dies leaves nothing half done. Time counts only as this leader sees it pass.
 */
export class Jobs implements Duty {
  readonly #deps: Deps;
  readonly #seen = new Map<number, Seen>();
  #isChanging = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Changes one thing at a time; the next run sees what is left. */
  run({ state, nowMs, alive }: ClusterView): void {
    const live = liveJobs(state);
    for (const id of this.#seen.keys()) if (!live.some((job) => job.id === id)) this.#seen.delete(id);
    let late: { readonly command: CommandOf<"job.expire">; readonly isExpected: boolean } | null = null;
    for (const job of live) {
      const { id, turn } = job;
      const timeoutMs = timeoutOf(job);
      if (timeoutMs === null) continue;
      const known = this.#seen.get(id);
      if (known?.turn !== turn) {
        this.#seen.set(id, { turn, sinceMs: nowMs, heardMs: nowMs });
        continue;
      }
      if (!isInVain(awaitedStep(job), alive)) known.heardMs = nowMs;
      if (nowMs - known.sinceMs >= timeoutMs || nowMs - known.heardMs >= LOST_MS)
        late ??= { command: { type: "job.expire", id, turn }, isExpected: endsByTime(awaitedStep(job)) };
    }
    if (this.#isChanging) return;
    if (late?.isExpected === false)
      this.#deps.log.warn({ job: late.command.id }, "a step of a job takes too long");
    if (late !== null) this.#submit(late.command);
    else if (nextMove(state) !== null) this.#submit({ type: "job.advance" });
  }

  reset(): void {
    this.#seen.clear();
  }

  #submit(command: CommandOf<"job.expire"> | CommandOf<"job.advance">): void {
    const { registry, log } = this.#deps;
    this.#isChanging = true;
    void registry
      .submit(command, { by: "agent" })
      .catch((error: unknown) => log.warn({ err: error }, "could not make the jobs go on yet"))
      .finally(() => {
        this.#isChanging = false;
      });
  }
}

/** How long the present step may wait; null when it does not. Milliseconds. */
function timeoutOf(job: Job): number | null {
  const step = awaitedStep(job);
  if (step?.do === "pause") return step.ms;
  return step?.do === "hosts" || step?.do === "until" || step?.do === "plan" ? step.timeout_ms : null;
}

function isInVain(step: JobStep | null, alive: ReadonlySet<MemberId>): boolean {
  if (step?.do !== "hosts" || !PRESSING.includes(step.work)) return false;
  return step.tasks.every(({ peer, outcome }) => outcome !== null || !alive.has(peer));
}

function endsByTime(step: JobStep | null): boolean {
  return step?.do === "pause" || (step?.do === "until" && step.lenient === true);
}
