import type { TObject } from "typebox";
import { Value } from "typebox/value";

import {
  actionIdOf,
  ACTION_ORDERS,
  actionSteps,
  isActionDue,
  type ActionOrder,
} from "#shared/scaling-groups/action-job-specs.ts";
import { movePlan } from "#shared/scaling-groups/plans/move-backend.ts";
import { DATABASE_ORDERS, databaseSteps, type DatabaseOrder } from "#shared/databases/plans/plan-dispatch.ts";
import {
  INSTANCE_ORDERS,
  instanceSteps,
  type InstanceOrder,
} from "#shared/instances/leader-placement-steps.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { jobCommand, type JobSpec, type StepSpec } from "#shared/jobs/job-spec.ts";
import type { Prng } from "#shared/lib/prng.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { tryCommand, type Command, type CommandOf } from "#shared/registry/command-catalog.ts";
import type { Expectation } from "#shared/registry/command-envelope.ts";
import { JOB_CHARS_MAX, JOB_PLANS_MAX } from "#shared/registry/limits.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import { hasEnded, type Job, type JobOp, type Stage } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { StageOrder, stagePlan } from "#shared/jobs/stages.ts";
import { isRecord } from "#shared/lib/json.ts";
import {
  GROUP_ORDERS,
  groupOrderSteps,
  isGroupOrderDue,
  type GroupOrder,
} from "#shared/scaling-groups/reconciler/group-orders.ts";
import { DRAIN_ORDERS, drainPlan, isDrainDue, type DrainOrder } from "./drain-host.ts";
import { runToCompletion, type Steps } from "#shared/lib/time-slicing.ts";
import { forecastChange } from "#shared/scaling-groups/reconciler/forecast.ts";
import { CreationBatch, creationBatchPlan } from "./creation-batches.ts";
import { splitLargeSteps } from "#shared/scaling-groups/plans/split-large-steps.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

// An order is a job step that states a goal. When it is due, the leader expands it into concrete steps, because only
// the leader has an up-to-date view of allocated resources.

type Order =
  | ActionOrder
  | GroupOrder
  | InstanceOrder
  | DatabaseOrder
  | DrainOrder
  | StageOrder
  | CreationBatch;
export type Plans = Omit<CommandOf<"job.plans">, "type">;

export interface PlanningContext {
  readonly clusterView: ClusterView;
  readonly random: Prng;
  readonly at: EpochMs;
}

/** The job operation that an order belongs to. */
interface Operation {
  readonly params: JobOp["params"];
  readonly stages: readonly Stage[];
  /** The job's scaling group action. Omitted while a job is only simulated. */
  readonly action?: string;
  /** Omitted while a job is only simulated. */
  readonly job?: Job;
}

interface Plan {
  readonly steps: readonly StepSpec[];
  /** Job log lines that explain the plan. */
  readonly log: readonly string[];
  readonly children?: readonly JobSpec[];
}

/** Expands all due job orders (goals) into steps, each on top of the previous ones. Null if none is due. */
export function plansFor(planning: PlanningContext): Plans | null {
  const { clusterView, at } = planning;
  const { registry } = clusterView;
  if (!liveJobs(registry).some((job) => dueOrderOf(registry, job) !== null)) return null;
  const transaction = beginTransaction(registry);
  const dryRunContext = { ...planning, clusterView: { ...clusterView, registry: transaction.state } };
  const plans: Plans["plans"] = [];
  const expect = new Map<string, Expectation>();
  const expectUnchanged = (topic: Expectation["topic"], id: string): void => {
    expect.set(`${topic} ${id}`, { topic, id, version: versionOf(registry, topic, id) });
  };
  let chars = 0;
  try {
    while (plans.length < JOB_PLANS_MAX && chars < JOB_CHARS_MAX) {
      const due = liveJobs(transaction.state).find((job) => dueOrderOf(transaction.state, job) !== null);
      const order = due === undefined ? null : dueOrderOf(transaction.state, due);
      if (due === undefined || order === null) break;
      const { id, turn } = due;
      const { stages = [] } = registry.jobStages.get(String(id)) ?? {};
      const operation = { params: currentOpOf(due)?.params ?? {}, stages, action: actionIdOf(due), job: due };
      const { steps, log, children = [] } = planOf(dryRunContext, operation, order);
      const parts = splitLargeSteps(steps);
      const plan = { id, turn, steps: parts as Plans["plans"][number]["steps"], log: [...log] };
      plans.push(plan);
      // Planning ends here, because the IDs of the children are not known before the plan commits.
      if (children.length > 0)
        return { plans, expect: [...expect.values()], children: children.map((spec) => childOf(due, spec)) };
      chars += JSON.stringify(plan).length;
      const cluster = scalingGroupIdOf(due);
      // A reconciled group changes all the time, and its orders depend on nothing that another change could invalidate.
      if (!isGroupOrder(order as Order) && !isDrainOrder(order as Order)) {
        if (cluster !== null) expectUnchanged(SCALING_GROUPS_TOPIC, cluster);
        expectUnchanged("instances", "");
      }
      // Simulating a plan costs as much as applying it, so skip that when no other order is waiting.
      if (!liveJobs(transaction.state).some((job) => job.id !== id && awaitedStep(job)?.do === "plan")) break;
      tryCommand(transaction.state, { type: "job.plans", plans: [plan], expect: [] }, at);
    }
  } finally {
    transaction.rollback();
  }
  return { plans, expect: [...expect.values()] };
}

function childOf({ id, by }: Job, spec: JobSpec): NonNullable<Plans["children"]>[number] {
  const { ops, locks = [] } = jobCommand(spec, { name: by });
  return { parent: id, ops, locks };
}

/**
 * Prepares a job spec for submission. Its orders are expanded immediately only for a dry run.
 * Throws `bad_request` for an invalid order.
 */
export function prepareJob(planning: PlanningContext, spec: JobSpec): JobSpec {
  for (const { steps } of spec.ops)
    for (const step of steps) if (step.do === "plan") requireValidOrder(step.order);
  return spec.dry_run === true ? runToCompletion(expandJob(planning, spec)) : spec;
}

/** Simulates a job's start on the current state, and passes the resulting state to `inspect`. */
export function simulateJob<T>(
  planning: PlanningContext,
  spec: JobSpec,
  inspect: (state: Readonly<RegistryState>) => T,
): T {
  const { ops } = runToCompletion(expandJob(planning, spec));
  const transaction = beginTransaction(planning.clusterView.registry);
  try {
    for (const command of ops.flatMap(({ steps }) => firstCommandsOf(steps)))
      tryCommand(transaction.state, command, planning.at);
    return inspect(transaction.state);
  } finally {
    transaction.rollback();
  }
}

/**
 * Expands a job's orders for a dry run, each on top of the commands before it that need not wait. The registry is
 * changed between the steps, so only a copy may be expanded in time slices.
 */
export function* expandJob(planning: PlanningContext, spec: JobSpec): Steps<JobSpec> {
  const { clusterView, at } = planning;
  const transaction = beginTransaction(clusterView.registry);
  const context = { ...planning, clusterView: { ...clusterView, registry: transaction.state } };
  const ops: JobSpec["ops"][number][] = [];
  // Commands are applied only if another order follows them.
  const pending: Command[] = [];
  try {
    for (const op of spec.ops) {
      const [steps, log]: [StepSpec[], string[]] = [[], []];
      for (const step of op.steps) {
        let plan: Plan = { steps: [step], log: [] };
        if (step.do === "plan") {
          for (const command of pending.splice(0)) yield void tryCommand(transaction.state, command, at);
          const order = parseOrder(step.order);
          plan =
            order?.what === "change_group"
              ? { steps: yield* forecastChange(context.clusterView, order.change, at), log: [] }
              : planOf(context, { params: op.params, stages: spec.stages ?? [] }, step.order);
          yield;
        }
        if (!steps.some(isWait)) pending.push(...firstCommandsOf(plan.steps));
        steps.push(...plan.steps);
        log.push(...plan.log);
      }
      ops.push({ ...op, steps, log: [...log, ...(op.log ?? [])] });
    }
    return { ...spec, ops };
  } finally {
    transaction.rollback();
  }
}

const isWait = (step: StepSpec): boolean => step.do !== "commands" && step.do !== "answer";

/** Returns the commands that run before the first wait. */
function firstCommandsOf(steps: readonly StepSpec[]): readonly Command[] {
  const end = steps.findIndex(isWait);
  return (end === -1 ? steps : steps.slice(0, end)).flatMap((step) =>
    step.do === "commands" ? step.commands : [],
  );
}

function dueOrderOf(registry: Readonly<RegistryState>, job: Job): unknown {
  const step = awaitedStep(job);
  if (step?.do !== "plan") return null;
  const order = parseOrder(step.order);
  if (order !== null && isGroupOrder(order)) return isGroupOrderDue(registry, order) ? step.order : null;
  if (order?.what === "drain_host") return isDrainDue(registry, job, order) ? step.order : null;
  const isQueued = order !== null && (isForScalingGroup(order) || order.what === "move_instance");
  const isDue =
    !isQueued || isActionDue(registry, isForScalingGroup(order) ? order : null, scalingGroupIdOf(job));
  return isDue ? step.order : null;
}

/** Expands one job order into steps. An error becomes a failing step, so other orders are still planned. */
function planOf(planning: PlanningContext, operation: Operation, rawOrder: unknown): Plan {
  const order = parseOrder(rawOrder);
  if (order === null) return failedPlan("the leader does not support this operation");
  try {
    return planFor(planning, operation, order);
  } catch (error) {
    return failedPlan(error instanceof Error ? error.message : "planning failed unexpectedly");
  }
}

function failedPlan(reason: string): Plan {
  const facts = { what: "plan the job", reason };
  return { steps: [{ do: "fail", error: { kind: "change_refused", facts } }], log: [] };
}

function planFor(
  { clusterView, random, at }: PlanningContext,
  { params, stages, action, job }: Operation,
  order: Order,
): Plan {
  if (order.what === "stage") return stagePlan(stages, order);
  if (order.what === "create_instances") return creationBatchPlan(clusterView, order, at);
  if (isDrainOrder(order))
    return job === undefined ? { steps: [], log: [] } : drainPlan(clusterView, job, order);
  if (isDatabaseOrder(order)) return databaseSteps(clusterView, order);
  if (isGroupOrder(order))
    return { steps: groupOrderSteps(clusterView, order, { isDryRun: action === undefined }), log: [] };
  if (order.what === "move_instance" && action !== undefined)
    return movePlan({ clusterView, action, random }, order);
  if (!isForScalingGroup(order)) return instanceSteps(clusterView, order);
  const { id, cluster } = { ...params, ...clusterOf(order) };
  const actionContext = { clusterView, action: String(id), random };
  return { steps: actionSteps(actionContext, order, { cluster: textOrNull(cluster), at }), log: [] };
}

const KINDS = new Map<unknown, TObject>(
  Object.entries({
    ...ACTION_ORDERS,
    ...GROUP_ORDERS,
    ...INSTANCE_ORDERS,
    ...DATABASE_ORDERS,
    ...DRAIN_ORDERS,
    stage: StageOrder,
    create_instances: CreationBatch,
  }),
);

/** Parses a job order. Returns null if it is invalid or unknown to this version. */
function parseOrder(order: unknown): Order | null {
  const body = KINDS.get((order as Order | null)?.what);
  return body !== undefined && Value.Check(body, order) ? (order as Order) : null;
}

function requireValidOrder(order: unknown): void {
  if (parseOrder(order) !== null) return;
  const body = KINDS.get((order as Order | null)?.what);
  const [error] = body === undefined ? [] : Value.Errors(body, order);
  const field = `order${error?.instancePath.replaceAll("/", ".") ?? ""}`;
  throw new AppError("bad_request", { field, rule: error?.message ?? "is not a known operation" });
}

function isDatabaseOrder(order: Order): order is DatabaseOrder {
  return Object.hasOwn(DATABASE_ORDERS, order.what);
}

function isDrainOrder(order: Order): order is DrainOrder {
  return Object.hasOwn(DRAIN_ORDERS, order.what);
}

function isGroupOrder(order: Order): order is GroupOrder {
  return Object.hasOwn(GROUP_ORDERS, order.what);
}

function isForScalingGroup(order: Order): order is ActionOrder {
  return Object.hasOwn(ACTION_ORDERS, order.what);
}

function currentOpOf({ ops }: Job): JobOp | undefined {
  return ops.find((op) => !hasEnded(op));
}

function scalingGroupIdOf(job: Job): string | null {
  const step = awaitedStep(job);
  const params = { ...currentOpOf(job)?.params, ...(step?.do === "plan" && clusterOf(step.order)) };
  return textOrNull(params["cluster"]);
}

/** The cluster that a scaling group's order names in place of its operation's: see `clusterOrderStep`. */
function clusterOf(order: unknown): JobOp["params"] {
  return isRecord(order) && "cluster" in order ? { cluster: order["cluster"] } : {};
}

function textOrNull(value: unknown): string | null {
  return typeof value === "string" ? value : null;
}
