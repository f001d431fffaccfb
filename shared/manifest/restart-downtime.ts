import { placedReplicasOf } from "#shared/databases/plans/provision-replica-set.ts";
import { whyWritesStop } from "#shared/databases/plans/upgrade-engine.ts";
import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { canMigrate, moveInstance } from "#shared/instances/move-plans.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import type { OutdatedWorkload } from "#shared/model/replaced-files.ts";
import { forecastJob } from "#shared/planner/data-loss-forecast.ts";
import type { PlanningContext } from "#shared/planner/job-planner.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import { cloneState } from "#shared/registry/state-transaction.ts";

import { restartJob } from "./group-jobs.ts";

// Predicts which workloads can get new processes while they serve, by the plans that would restart them.

interface Restart {
  readonly migrates: boolean;
  readonly downtime: string | null;
}

const NO_REPORTS = { statusOf: () => undefined, isInGrace: () => false };

export function* planRestarts(
  given: PlanningContext,
  workloads: readonly OutdatedWorkload[],
): Steps<(OutdatedWorkload & Restart)[]> {
  if (workloads.length === 0) return [];
  const view = { ...given.clusterView, registry: cloneState(given.clusterView.registry) };
  const planned = [];
  for (const workload of workloads) {
    const { kind, id } = workload;
    let restart: Restart = { migrates: false, downtime: null };
    if (kind === "instance") restart = instanceRestart(view, workload);
    if (kind === "database") restart = { ...restart, downtime: databaseDowntime(view, id) };
    if (kind === "scaling_group")
      restart = { ...restart, downtime: yield* groupDowntime({ ...given, clusterView: view }, id) };
    planned.push({ ...workload, ...restart });
    yield;
  }
  return planned;
}

function instanceRestart(view: ClusterView, { id, name }: OutdatedWorkload): Restart {
  const instance = view.registry.instances.get(id);
  const downtime = `Instance ${name} is down while it restarts`;
  if (instance === undefined || !canMigrate(view, instance))
    return { migrates: false, downtime: `${downtime}.` };
  return moveInstance(view, instance, { migration: "live" }).host === null
    ? { migrates: false, downtime: `${downtime}, because no other host can take the VM.` }
    : { migrates: true, downtime: null };
}

function databaseDowntime(view: ClusterView, id: string): string | null {
  const database = databaseOf(view.registry, id);
  if (database === undefined) return null;
  const reachable = placedReplicasOf(view, database).filter(
    ({ place }) => liveReportOf(view, place?.peer ?? "") !== null,
  );
  return whyWritesStop(view, database, reachable);
}

function* groupDowntime(planning: PlanningContext, id: string): Steps<string | null> {
  const group = planning.clusterView.registry.scalingGroups.get(id);
  if (group === undefined) return null;
  // A forecast stores nothing, so any unused ID will do for its action.
  const job = restartJob({ action: id, cause: "RPC Request", inputs: {} }, group);
  const { losses } = yield* forecastJob(planning, job, NO_REPORTS);
  return losses.find(({ isGroupDowntime }) => isGroupDowntime)?.text ?? null;
}
