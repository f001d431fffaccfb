import type { Clock } from "#agent/ports/clock.ts";
import type { Duty, DutyView } from "#agent/ports/duties.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { databaseWish, type DatabaseOrder } from "#shared/databases/founding-orders.ts";
import { scaleSteps } from "#shared/databases/founding.ts";
import { lostCopies } from "#shared/databases/lost-copies.ts";
import { lockOf } from "#shared/databases/orders.ts";
import { placesOf } from "#shared/databases/seats.ts";
import { jobCommand } from "#shared/jobs/wish.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";

/** Retry delay when no host can take a replica or the replacement fails. */
const RETRY_MS = 60_000;

interface Deps {
  readonly registry: Pick<Registry, "submit">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Pick<Clock, "now">;
  readonly log: Log;
}

/** Submits jobs that replace replicas on lost hosts, as selected by shared/databases/lost-copies.ts. */
export class Copies implements Duty {
  readonly #deps: Deps;
  /** Earliest time of the next attempt, by replica set. */
  readonly #waits = new Map<string, number>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  run({ state, nowMs }: Pick<DutyView, "state" | "nowMs">): void {
    const { membership, clock, log } = this.#deps;
    for (const { set, lost } of lostCopies(state, clock.now())) {
      const { uuid: replicaset, name = replicaset, copies: count = set.nodes.length } = set;
      const isAtWork = liveJobs(state).some(({ locks }) =>
        locks.some(({ object }) => object === lockOf(replicaset).object),
      );
      if (isAtWork || nowMs < (this.#waits.get(replicaset) ?? 0)) continue;
      const isFirst = !this.#waits.has(replicaset);
      this.#waits.set(replicaset, nowMs + RETRY_MS);
      const uuids = Array.from({ length: count }, () => crypto.randomUUID());
      const scene = { registry: state, membership };
      const [first] = scaleSteps(scene, { set, places: placesOf(state) }, { count, uuids, lost }).steps;
      if (first?.do === "fail") {
        if (isFirst)
          log.warn(
            { database: name, reason: first.error.facts },
            "no host available to replace a lost replica",
          );
        continue;
      }
      log.warn({ database: name, lost: lost.length }, "recreating lost replicas on other hosts");
      const order: DatabaseOrder = { what: "scale_database", replicaset, count, uuids, lost: [...lost] };
      void this.#submit(databaseWish(order, name));
    }
  }

  reset(): void {
    this.#waits.clear();
  }

  /** Never rejects. A later run retries if the commit fails. */
  async #submit(wish: ReturnType<typeof databaseWish>): Promise<void> {
    const { registry, log } = this.#deps;
    try {
      await registry.submit(jobCommand(wish, { name: "agent" }), { by: "agent" });
    } catch (error) {
      log.warn({ err: error }, "failed to submit the replica replacement job");
    }
  }
}
