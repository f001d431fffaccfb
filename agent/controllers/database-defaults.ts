import type { Controller, ControllerView } from "#agent/ports/controllers.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { lockOf } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import {
  admitsSafe,
  awaitsSafe,
  growthOf,
  isSettled,
  whyNotMadeSafe,
} from "#shared/databases/plans/pending-defaults.ts";
import { databaseJobSpec, type DatabaseOrder } from "#shared/databases/plans/plan-dispatch.ts";
import { placedReplicasOf } from "#shared/databases/plans/provision-replica-set.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { databases, type Database } from "#shared/registry/queries/databases.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { REPLICAS_DEFAULT } from "#shared/registry/records/replica-set.ts";

const ROUND_MS = 2000;
/** How long after a job, which may have failed, the same change of a database is tried again. */
const JOB_RETRY_MS = 600_000;
/** How long after its replicas have shown that a change needs force they are asked again. */
const REPORT_RETRY_MS = 30_000;

interface Deps {
  readonly registry: Pick<Registry, "submit">;
  readonly membership: Pick<Membership, "view">;
  readonly reports: EngineReports;
  readonly log: Log;
}

/**
 * Submits the jobs that give databases the defaults of shared/databases/plans/pending-defaults.ts. It runs one at a time,
 * because each may copy or rewrite all of a database's data.
 */
export class DatabaseDefaultsController implements Controller {
  readonly #deps: Deps;
  /** The earliest time of the next attempt, by kind of order and database. */
  readonly #retryAtMs = new Map<string, number>();
  #nextRoundMs = -Infinity;
  #isBusy = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  run({ state, nowMs }: Pick<ControllerView, "state" | "nowMs">): void {
    if (this.#isBusy || nowMs < this.#nextRoundMs) return;
    this.#nextRoundMs = nowMs + ROUND_MS;
    for (const [key, atMs] of this.#retryAtMs) if (atMs <= nowMs) this.#retryAtMs.delete(key);
    const jobs = liveJobs(state);
    if (jobs.some(({ ops: [op] }) => op?.params["by_default"] === true)) return;
    const locked = new Set(jobs.flatMap(({ locks }) => locks.map(({ object }) => object)));
    const view = { registry: state, membership: this.#deps.membership };
    for (const database of databases(state)) {
      const order = locked.has(lockOf(database.id).object) ? null : this.#dueOrder(view, database);
      if (order === null) continue;
      this.#isBusy = true;
      void this.#submit(view, database, order, nowMs).finally(() => (this.#isBusy = false));
      return;
    }
  }

  reset(): void {
    this.#retryAtMs.clear();
  }

  #dueOrder(view: ClusterView, database: Database): DatabaseOrder | null {
    const { id: replicaset, replicaCount } = database;
    const isDue = (what: DatabaseOrder["what"]): boolean =>
      !this.#retryAtMs.has(`${what}/${replicaset}`) && isSettled(view, database);
    const growth = growthOf(view, database);
    if (growth?.obstacle === null && isDue("scale_database")) {
      const uuids = Array.from({ length: growth.count }, () => crypto.randomUUID());
      return { what: "scale_database", replicaset, count: growth.count, uuids, by_default: true };
    }
    if (replicaCount < REPLICAS_DEFAULT || !awaitsSafe(view.registry, database)) return null;
    return isDue("change_database") && whyNotMadeSafe(view, database) === null
      ? { what: "change_database", replicaset, promise: "safe", by_default: true }
      : null;
  }

  /** Never rejects. */
  async #submit(view: ClusterView, database: Database, order: DatabaseOrder, nowMs: number): Promise<void> {
    const { registry, log } = this.#deps;
    const { id, name } = database;
    const key = `${order.what}/${id}`;
    this.#retryAtMs.set(key, nowMs + REPORT_RETRY_MS);
    try {
      if (order.what === "change_database" && !(await this.#admitsSafe(view, database))) return;
      log.info({ database: name, order: order.what }, "giving a database a default that it lacks");
      await registry.submit(jobCommand(databaseJobSpec(order, name), { name: "agent" }), { by: "agent" });
      this.#retryAtMs.set(key, nowMs + JOB_RETRY_MS);
    } catch (error) {
      log.warn({ database: name, err: error }, "failed to give a database a default that it lacks");
    }
  }

  async #admitsSafe(view: ClusterView, database: Database): Promise<boolean> {
    const responses = placedReplicasOf(view, database).map(async ({ uuid, place }) => {
      const statuses = await this.#deps.reports.of(place?.peer ?? "", uuid);
      return admitsSafe(statuses.find((status) => status.uuid === uuid)?.report);
    });
    return (await Promise.all(responses)).every(Boolean);
  }
}
