import type { NodeCondition } from "#shared/scaling-groups/node-observations.ts";
import { type ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { tryCommand, type Command } from "#shared/registry/command-catalog.ts";
import {
  isReconciled,
  isRunningScript,
  type ReconciledGroup,
} from "#shared/registry/queries/reconciled-groups.ts";
import { isAtEnd } from "#shared/registry/records/desired-state.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { observedNodeState } from "./node-states.ts";
import { emptyStep, nextStep, type StepCommand } from "./next-step.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { servingOnProbation } from "./probation.ts";
import { SpreadSchedule } from "./spread-schedule.ts";
import { describeHold, groupHoldOf } from "#shared/registry/queries/held-workloads.ts";

// Runs the reconciler for all groups, and decides when time alone has changed something.

/** Bound the time that one round takes. The other groups follow in the next. */
const STEPS_MAX = 16;
const CHANGES_MAX = 200;
/** A change fails once no host has fitted for this long. A new leader may lack some hosts' reports for a moment. */
const NO_CAPACITY_MS = 3000;
const NO_CAPACITY_RETRY_MS = 1000;
const FAILURE_CHARS_MAX = 1024;

/** What a leader remembers between rounds. Times are monotonic. */
export class ReconcilerMemory {
  readonly blocked = new Map<
    string,
    { readonly sinceMs: number; readonly retryMs: number; readonly revision: number }
  >();
  readonly spreading = new SpreadSchedule();
}

interface Round {
  readonly nowMs: number;
  readonly at: EpochMs;
  /** IDs of the actions in progress. */
  readonly live: ReadonlySet<string>;
  readonly conditions: Iterable<NodeCondition>;
  /** The groups whose nodes' statuses are about to be recorded. They wait for the next round. */
  readonly skipped: ReadonlySet<string | null>;
}

/** Returns the next step of each group that has one. Each is planned on top of the earlier ones. */
export function groupSteps(view: ClusterView, memory: ReconcilerMemory, round: Round): readonly Command[] {
  const { registry } = view;
  const { nowMs, at, skipped } = round;
  const byGroup = Map.groupBy(round.conditions, ({ node }) => node.cluster);
  memory.spreading.update(view, nowMs);
  const commands: Command[] = [];
  for (const id of memory.blocked.keys()) if (!registry.scalingGroups.has(id)) memory.blocked.delete(id);
  const postponed = postponedRetries(view, memory, round);
  let changes = 0;
  const transaction = beginTransaction(registry);
  try {
    for (const group of registry.scalingGroups.values()) {
      if (commands.length === STEPS_MAX || changes >= CHANGES_MAX) break;
      if (skipped.has(group.id) || postponed.has(group) || isRunningScript(group)) continue;
      if (!isReconciled(group)) continue;
      const conditions = (byGroup.get(group.id) ?? []).toSorted((a, b) => a.node.index - b.node.index);
      const step = stepOf({ ...view, registry: transaction.state }, memory, group, {
        ...round,
        conditions,
      });
      if (step === null) continue;
      commands.push(step);
      tryCommand(transaction.state, step, at);
      changes += step.commands.length;
    }
  } finally {
    transaction.rollback();
  }
  return commands;
}

/** Each retry of a group without capacity examines all hosts, so those that have waited longest go first. */
function postponedRetries(
  { registry }: ClusterView,
  { blocked }: ReconcilerMemory,
  { skipped }: Round,
): ReadonlySet<ScalingGroup> {
  const dueMs = ({ id, desiredState }: ScalingGroup): number => {
    const earlier = blocked.get(id);
    return earlier !== undefined && earlier.revision === desiredState?.revision ? earlier.retryMs : 0;
  };
  const waiting = [...registry.scalingGroups.values()].filter(
    (group) =>
      group.desiredState?.reason === "no_capacity" && !skipped.has(group.id) && !isRunningScript(group),
  );
  return new Set(waiting.sort((a, b) => dueMs(a) - dueMs(b)).slice(STEPS_MAX));
}

function stepOf(
  view: ClusterView,
  { blocked, spreading }: ReconcilerMemory,
  group: ReconciledGroup,
  round: Omit<Round, "conditions"> & {
    conditions: readonly NodeCondition[];
  },
): StepCommand | null {
  const { nowMs, at, live, conditions } = round;
  const { waiting, revision } = group.desiredState;
  const abandoned = waiting.map(({ action }) => action).filter((action) => !live.has(action));
  if (abandoned.length > 0) return { ...emptyStep(group), abandoned };
  const canceled = conditions.filter(({ node }) => node.move !== undefined && !live.has(node.move.action));
  if (canceled.length > 0)
    return { ...emptyStep(group), commands: canceled.map(({ node }) => ({ do: "keep", node: node.id })) };
  const hold = groupHoldOf(view.registry, group);
  if (hold !== null) {
    const failure = `Scaling group ${group.name} ${describeHold(hold)}; see \`muster scaling-groups start --help\`.`;
    return waiting.length === 0
      ? null
      : { ...emptyStep(group), failure: failure.slice(0, FAILURE_CHARS_MAX) };
  }
  const isIdle = isAtRest(group, conditions);
  const spreadsTo = isIdle ? spreading.hostsFor(group, nowMs) : new Set<MemberId>();
  const earlier = blocked.get(group.id);
  if ((isIdle && spreadsTo.size === 0) || (earlier?.revision === revision && nowMs < earlier.retryMs))
    return null;
  const byNode = new Map(conditions.map((one) => [one.node, one]));
  const unproven = servingOnProbation(view.registry, group, conditions, nowMs);
  const step = nextStep(view, group, {
    nodes: [...byNode.keys()],
    describe: (node, spec) => {
      const condition = byNode.get(node) as NodeCondition;
      const state = observedNodeState(view, group, condition, { spec, nowMs, at });
      const isUnproven = state.health === "ready" && state.due === null && unproven.has(condition);
      return isUnproven ? { ...state, health: "starting" } : state;
    },
    spreadsTo,
  });
  if (step.reason !== "no_capacity") {
    blocked.delete(group.id);
    return changesSomething(group, step) ? step : null;
  }
  const { sinceMs = nowMs } = earlier?.revision === revision ? earlier : {};
  blocked.set(group.id, { sinceMs, retryMs: nowMs + NO_CAPACITY_RETRY_MS, revision });
  if (waiting.length > 0 && nowMs - sinceMs >= NO_CAPACITY_MS) return { ...step, failure: step.detail ?? "" };
  return changesSomething(group, step) ? step : null;
}

/** Whether the reconciler has certainly nothing to do for a group, except perhaps to spread it. */
export function isSettled({ desiredState: { reason, waiting } }: ReconciledGroup): boolean {
  return reason === "settled" && waiting.length === 0;
}

function isAtRest(group: ReconciledGroup, conditions: readonly NodeCondition[]): boolean {
  const isFine = ({ node }: NodeCondition) =>
    node.status === "active" && node.leaving !== group.id && !node.due && !node.move;
  return (
    isSettled(group) &&
    group.desiredState.stable !== null &&
    conditions.length === group.desired &&
    conditions.every(isFine)
  );
}

function changesSomething(group: ReconciledGroup, step: StepCommand): boolean {
  const { reason, stable, waiting } = group.desiredState;
  if (step.commands.length > 0 || step.failure !== undefined || step.reason !== reason) return true;
  return isAtEnd(step.reason) && (waiting.length > 0 || (stable === null && group.status === "active"));
}
