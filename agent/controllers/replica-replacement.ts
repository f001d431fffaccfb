import type { Clock } from "#agent/ports/clock.ts";
import type { Controller, ControllerView } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { databaseJobSpec, type DatabaseOrder } from "#shared/databases/plans/plan-dispatch.ts";
import { scaleSteps } from "#shared/databases/plans/provision-replica-set.ts";
import { findLostReplicas } from "#shared/databases/plans/lost-replicas.ts";
import { lockOf } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { ReplacementPace } from "./replacement-pace.ts";

const JOB_RETRY_MS = 60_000;
/** Delay before replanning a replica replacement. Short: a replaced host is usable as soon as it first reports. */
const PLAN_RETRY_MS = 2000;

interface Deps {
  readonly registry: Pick<Registry, "submit">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Pick<Clock, "now">;
  readonly log: Log;
}

/** Submits jobs that replace replicas on lost hosts, as selected by shared/databases/plans/lost-replicas.ts. */
export class ReplicaReplacementController implements Controller {
  readonly #deps: Deps;
  readonly #pace: ReplacementPace;
  /** Earliest time of the next attempt to replace lost replicas, by replica set. */
  readonly #retryAtMs = new Map<string, number>();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#pace = new ReplacementPace(deps);
  }

  run({ state, nowMs }: Pick<ControllerView, "state" | "nowMs">): void {
    const { membership, clock, log } = this.#deps;
    for (const { database, lost } of findLostReplicas(state, clock.now())) {
      if (!this.#pace.hasRoom({ state, nowMs })) return;
      const { id: replicaset, name, replicaCount: count } = database;
      const isLocked = liveJobs(state).some(({ locks }) =>
        locks.some(({ object }) => object === lockOf(replicaset).object),
      );
      if (isLocked || nowMs < (this.#retryAtMs.get(replicaset) ?? 0)) continue;
      const isFirst = !this.#retryAtMs.has(replicaset);
      this.#retryAtMs.set(replicaset, nowMs + PLAN_RETRY_MS);
      const uuids = Array.from({ length: count }, () => crypto.randomUUID());
      const [first] = scaleSteps({ registry: state, membership }, database, { count, uuids, lost }).steps;
      if (first?.do === "fail") {
        if (isFirst)
          log.warn(
            { database: name, reason: first.error.facts },
            "no host available to replace a lost replica",
          );
        continue;
      }
      if (!this.#pace.admits(replicaset, { state, nowMs })) return;
      this.#retryAtMs.set(replicaset, nowMs + JOB_RETRY_MS);
      log.warn({ database: name, lost: lost.length }, "recreating lost replicas on other hosts");
      const order: DatabaseOrder = { what: "scale_database", replicaset, count, uuids, lost: [...lost] };
      void this.#submit(databaseJobSpec(order, name));
    }
  }

  reset(): void {
    this.#retryAtMs.clear();
  }

  /** Submits a replica replacement job. Never rejects: a later run retries if the commit fails. */
  async #submit(spec: ReturnType<typeof databaseJobSpec>): Promise<void> {
    const { registry, log } = this.#deps;
    try {
      await registry.submit(jobCommand(spec, { name: "agent" }), { by: "agent" });
    } catch (error) {
      log.warn({ err: error }, "failed to submit the replica replacement job");
    }
  }
}
