import type { ClusterView, Controller } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import { FailureDetector } from "./failure-detector.ts";

interface Deps {
  readonly registry: Pick<Registry, "submit" | "status">;
  readonly membership: Pick<Membership, "self">;
  readonly log: Log;
}

/** Reassigns job tasks that can run on any host when their host becomes unresponsive. */
export class TaskReassignmentController implements Controller {
  readonly #deps: Deps;
  readonly #detector: FailureDetector;
  #isChanging = false;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#detector = new FailureDetector(deps);
  }

  /** Reassigns tasks of unresponsive hosts, one job at a time. Later runs handle the rest. */
  run(view: ClusterView): void {
    this.#detector.observe(view);
    const { leader } = this.#deps.registry.status();
    if (this.#isChanging || leader === null) return;
    for (const job of liveJobs(view.state)) {
      const step = awaitedStep(job);
      if (job.status !== "running" || step?.do !== "hosts" || step.lenient !== true) continue;
      const lost = step.tasks.filter(({ peer, outcome }) => outcome === null && this.#detector.isDown(peer));
      if (lost.length === 0) continue;
      const from = lost.map(({ peer }) => peer);
      void this.#move({ type: "job.move", id: job.id, turn: job.turn, from, to: leader });
      return;
    }
  }

  reset(): void {
    this.#detector.reset();
  }

  /** Commits a job task's move to another host. Never rejects: a later run retries if the commit fails. */
  async #move(command: CommandOf<"job.move">): Promise<void> {
    const { registry, log } = this.#deps;
    this.#isChanging = true;
    log.info({ job: command.id, from: command.from }, "reassigning the tasks of a lost host");
    try {
      await registry.submit(command, { by: "agent" });
    } catch (error) {
      log.warn({ job: command.id, err: error }, "failed to reassign a job step");
    }
    this.#isChanging = false;
  }
}
