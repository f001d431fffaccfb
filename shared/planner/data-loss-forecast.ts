import {
  hostRemovalLosses,
  promotionLosses,
  taskLosses,
  versionLosses,
  type DatabaseFacts,
  type DatabaseReports,
} from "#shared/databases/data-loss-warnings.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import { liveReportOf } from "#shared/instances/cluster-view.ts";
import {
  instanceDepartureLosses,
  instanceLosses,
  instanceTaskLosses,
} from "#shared/instances/data-loss-warnings.ts";
import { commands } from "#shared/instances/job-steps.ts";
import type { JobSpec, StepSpec } from "#shared/jobs/job-spec.ts";
import { isWarningLine } from "#shared/lib/log-warnings.ts";
import { distinctLosses, requestedLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import { tryCommand, type Command } from "#shared/registry/command-catalog.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { checkRulesLevel } from "#shared/registry/rules-level-requirements.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { beginTransaction, cloneState } from "#shared/registry/state-transaction.ts";
import { groupsStoppingFirst, releaseDowntime } from "#shared/scaling-groups/release-downtime.ts";
import { configurationLosses } from "./configuration-losses.ts";
import type { IsOverridden } from "./setting-losses.ts";
import { taskRemovalLosses } from "./task-removal-losses.ts";
import { expandJob, type PlanningContext } from "./job-planner.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import {
  volumeDepartureLosses,
  volumeLosses,
  volumeTaskLosses,
} from "#shared/instances/volumes/volume-losses.ts";

// Forecasts a request's data loss by dry-running the real plan and reducers, and comparing the state before and after.
// So all API dialects agree, whichever commands they use.

/** What a request is about to do: submit a job, commit a command, or take a host out of the cluster. */
export type Intent =
  | { readonly job: JobSpec }
  | { readonly command: Command }
  | { readonly departure: string };

export interface Forecast {
  readonly losses: readonly Loss[];
  /** Why the request would fail before losing anything, or null if no failure is expected. */
  readonly refusal: Refusal | null;
}

export interface HostReports extends DatabaseReports {
  readonly isOverridden: IsOverridden;
}

type Compare = (after: Readonly<RegistryState>) => readonly Loss[];

/** Returns the data, writes or uptime that a request would cost if it were carried out now. */
export function* forecast(given: PlanningContext, intent: Intent, reports: HostReports): Steps<Forecast> {
  const before = cloneState(given.clusterView.registry);
  yield;
  const registry = cloneState(before);
  const planning = { ...given, clusterView: { ...given.clusterView, registry } };
  const compare: Compare = (after) =>
    configurationLosses({ ...given.clusterView, registry: before }, after, reports.isOverridden);
  if ("job" in intent) return yield* forecastJob(planning, intent.job, reports, compare);
  const facts = factsOf(registry, reports);
  if ("command" in intent) return yield* simulateCommands(planning, facts, [intent.command], compare);
  const { departure: peer } = intent;
  return {
    losses: [
      ...hostRemovalLosses(facts, peer),
      ...instanceDepartureLosses(registry, peer),
      ...volumeDepartureLosses(registry, peer),
    ],
    refusal: null,
  };
}

/**
 * Forecasts a job's losses of databases and instances on a copy of the registry, and also returns its expanded steps
 * and their warnings. `compare` finds further losses in the resulting state.
 */
export function* forecastJob(
  planning: PlanningContext,
  job: JobSpec,
  reports: DatabaseReports,
  compare: Compare = () => [],
): Steps<Forecast & { readonly planned: readonly StepSpec[]; readonly warnings: readonly string[] }> {
  const { clusterView } = planning;
  const facts = factsOf(clusterView.registry, reports);
  const ops = job.ops.map((op) => ({ ...op, steps: op.steps.flatMap(withPrecondition) }));
  const expanded = yield* expandJob(planning, { ops });
  const planned = expanded.ops.flatMap((op) => op.steps).filter((step) => !("only" in step));
  const warnings = expanded.ops.flatMap(({ log = [] }) => log.filter(isWarningLine));
  const failure = planned.find((step) => step.do === "fail");
  // A job is not a transaction: the steps before a failure take effect.
  const steps = failure === undefined ? planned : planned.slice(0, planned.indexOf(failure));
  const onHosts = steps.filter((step) => step.do === "hosts");
  const simulated = yield* simulateCommands(
    planning,
    facts,
    steps.flatMap((step) => (step.do === "commands" ? step.commands : [])),
    compare,
  );
  const all = [
    ...simulated.losses,
    ...taskLosses(facts, onHosts),
    ...onHosts.flatMap((step) => instanceTaskLosses(clusterView, step)),
    ...onHosts.flatMap((step) => volumeTaskLosses(clusterView.registry, step)),
  ];
  if (all.length === 0)
    return { losses: [], refusal: failure?.error ?? simulated.refusal, planned, warnings };
  if (ops.some((op) => op.steps.some(choosesVictims))) all.push(OTHER_VICTIMS);
  return { losses: distinctLosses(all), refusal: null, planned, warnings };
}

function factsOf(registry: Readonly<RegistryState>, reports: DatabaseReports): DatabaseFacts {
  return { registry, places: nodeLocationsOf(registry), ...reports };
}

const OTHER_VICTIMS = requestedLoss(
  "data",
  "This list is a forecast: the instances to delete are chosen when the action runs. Unless a deletion policy sets the order, different instances may be deleted.",
);

function choosesVictims(step: StepSpec): boolean {
  return ["resize", "scale"].includes(orderOf(step).what ?? "");
}

/** Simulates the instance stop that the CLI and dashboard perform between the forecast and recreating disks. */
function withPrecondition(step: StepSpec): StepSpec[] {
  const { what, instance: uuid = "" } = orderOf(step);
  return what === "remake_disks" ? [commands({ type: "instance.stop", uuid }), step] : [step];
}

function orderOf(step: StepSpec): { readonly what?: string; readonly instance?: string } {
  return step.do === "plan" ? (step.order as object) : {};
}

function* simulateCommands(
  { clusterView, at }: PlanningContext,
  facts: DatabaseFacts,
  all: readonly Command[],
  compare: Compare,
): Steps<Forecast> {
  const { registry } = clusterView;
  const stopping = groupsStoppingFirst(registry, all);
  const removals = all.flatMap((command) => [
    ...taskRemovalLosses(registry, command),
    ...volumeLosses(registry, command),
  ]);
  const transaction = beginTransaction(registry);
  let refusal: Refusal | null = null;
  let after;
  try {
    for (const command of all) {
      const refused = tryCommand(transaction.state, command, at);
      refusal ??= checkRulesLevel(registry, command, at) ?? refused;
      yield;
    }
    after = {
      losses: [
        ...removals,
        ...stopping.flatMap((one) => releaseDowntime({ ...clusterView, registry: transaction.state }, one)),
        ...transaction.formerInstances().flatMap((instance) => {
          const isHostUp = instance.host === null || liveReportOf(clusterView, instance.host) !== null;
          return instanceLosses(instance, transaction.state, { isHostUp });
        }),
        ...compare(transaction.state),
      ],
      version: appliedConfiguration(transaction.state),
      promoted: forcedPromotions(transaction.state),
    };
  } finally {
    transaction.rollback();
  }
  const { losses, version, promoted } = after;
  if (version === null || version === appliedConfiguration(registry)) return { losses, refusal };
  const pending = forcedPromotions(registry);
  const promotions = promoted.flatMap((set) => {
    if (all.some((one) => one.type === "database.promote" && one.uuid === set.uuid))
      return promotionLosses(facts, set);
    if (pending.some(({ uuid, master }) => uuid === set.uuid && master === set.master)) return [];
    // A topology names a primary in the same way whether or not the set has one, so the caller may not know of the loss.
    return promotionLosses(facts, set).map((loss) => ({ ...loss, needs_force: true }));
  });
  return { losses: [...losses, ...versionLosses(facts, version), ...promotions], refusal };
}

/** The replica sets that have lost their primary, and for which a later version has named one. */
function forcedPromotions(state: Readonly<RegistryState>): readonly ReplicaSet[] {
  const { replicaSets = [], version = 0 } = appliedConfiguration(state) ?? {};
  return replicaSets.filter((set) => {
    const primary = state.masters.get(set.uuid);
    return primary?.node === null && version > (primary.endedIn ?? primary.version);
  });
}
