import { Type, type Static, type TObject } from "typebox";

import type { JobSpec, StepSpec } from "#shared/jobs/job-spec.ts";
import { JOB_STEP_MS_MAX } from "#shared/registry/limits.ts";
import { groupStopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { scalingGroupActionRules } from "#shared/registry/reducers/scaling-group-actions.ts";
import { groupNodeRules } from "#shared/registry/reducers/group-node.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { FreeForm, type Profile } from "#shared/registry/records/profile-and-policy.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { effectivePolicies, type ScalingPolicy } from "./effective-policies.ts";
import {
  commands,
  failureSteps,
  NODE_TIMEOUT_S,
  orderStep,
  type PlanContext,
} from "#shared/scaling-groups/plans/action-steps.ts";
import {
  addNodesPlan,
  checkPlan,
  deletePlan,
  delNodesPlan,
  initialNodesPlan,
  operatePlan,
  recoverPlan,
  replaceNodesPlan,
  updatePlan,
} from "#shared/scaling-groups/plans/cluster-actions.ts";
import {
  checkNodePlan,
  createNodeInGroupPlan,
  createNodePlan,
  deleteNodePlan,
  operateNodePlan,
  recoverNodePlan,
  updateNodePlan,
} from "#shared/scaling-groups/plans/node-actions.ts";
import { continueRolloutPlan, verifyRolloutPlan } from "#shared/scaling-groups/plans/rollout.ts";
import { attachPlan } from "#shared/scaling-groups/plans/attach-policy.ts";
import { policyInCooldown, resizePlan, scalePlan } from "#shared/scaling-groups/plans/resize-actions.ts";
import { ADJUSTMENTS } from "./resize-calculation.ts";
import { RECOVERY_ACTIONS } from "#shared/scaling-groups/spec-types/policy-types.ts";
import { Nullable } from "#shared/model/nullable.ts";

// Orders for scaling groups and their nodes. Each Senlin action is a job with one operation. The leader plans its
// steps when it is due, because they depend on the cluster's state at that time.

type Steps = readonly StepSpec[];
type State = Readonly<RegistryState>;

interface Kind<S extends TObject = TObject> {
  readonly body: S;
  /** Returns the Senlin action name. */
  readonly name: (order: Static<S>) => string;
  /** Set if the action does not wait for other actions on the cluster. */
  readonly isConcurrent?: true;
}

interface ClusterKind<S extends TObject = TObject> extends Kind<S> {
  readonly planForCluster: (
    context: PlanContext,
    cluster: ScalingGroup,
    order: Static<S>,
    at: EpochMs,
  ) => Steps;
}

interface NodeKind<S extends TObject = TObject> extends Kind<S> {
  readonly planForNode: (context: PlanContext, node: GroupNode, order: Static<S>) => Steps;
}

interface StandaloneKind<S extends TObject = TObject> extends Kind<S> {
  readonly planStandalone: (context: PlanContext, order: Static<S>) => Steps;
}

const clusterKind = <S extends TObject>(kind: ClusterKind<S>): ClusterKind<S> => kind;
const nodeKind = <S extends TObject>(kind: NodeKind<S>): NodeKind<S> => kind;
const standaloneKind = <S extends TObject>(kind: StandaloneKind<S>): StandaloneKind<S> => kind;

const Integer = Type.Integer();
const Uuids = Type.Array(Uuid);
const Recovery = Type.Enum([...RECOVERY_ACTIONS]);
const { operation: Operation } = groupNodeRules["elasticnode.operate"].body.properties;
const { name, metadata, config, timeout_s, profile } =
  scalingGroupActionRules["elasticcluster.set"].body.properties;
const { role, tainted } = groupNodeRules["elasticnode.set"].body.properties;
const Rollout = { profile: Uuid, spares: Uuids, pauseS: Type.Number() };
const OwnNode = { role: Type.String(), metadata: FreeForm };

const KINDS = {
  fill: clusterKind({
    body: Type.Object({}),
    name: () => "CLUSTER_CREATE",
    planForCluster: initialNodesPlan,
  }),
  delete: clusterKind({
    /** With `evenIfUsed`, the job also deletes the workloads that use the group's address. */
    body: Type.Object({
      isForced: Type.Boolean(),
      evenIfUsed: Type.Optional(Type.Literal(true)),
      /** Has the hosts retain the instances' files. */
      retains: Type.Optional(Type.Literal(true)),
    }),
    name: () => "CLUSTER_DELETE",
    isConcurrent: true,
    planForCluster: deletePlan,
  }),
  update: clusterKind({
    body: Type.Object({
      changes: Type.Object({ name, metadata, config, timeout_s, profile }),
      profileOnly: Type.Boolean(),
      rolling: Type.Optional(Type.Literal(true)),
    }),
    name: () => "CLUSTER_UPDATE",
    planForCluster: updatePlan,
  }),
  continue_rollout: clusterKind({
    body: Type.Object({ ...Rollout, batches: Type.Array(Uuids) }),
    name: () => "CLUSTER_UPDATE",
    isConcurrent: true,
    planForCluster: continueRolloutPlan,
  }),
  verify_rollout: clusterKind({
    /** `former` maps the nodes of the last batch to their former profiles. */
    body: Type.Object({ ...Rollout, former: Type.Record(Uuid, Uuid) }),
    name: () => "CLUSTER_UPDATE",
    isConcurrent: true,
    planForCluster: verifyRolloutPlan,
  }),
  scale: clusterKind({
    body: Type.Object({
      event: Type.Enum(["CLUSTER_SCALE_OUT", "CLUSTER_SCALE_IN"]),
      /** Number of nodes to add or remove. Null defers to the scaling policies. */
      count: Nullable(Integer),
    }),
    name: ({ event }) => event,
    planForCluster: (context, cluster, order, at) => {
      const cooling = cooldown(context.clusterView.registry, cluster, { event: order.event, at });
      return cooling === null ? scalePlan(context, cluster, order) : failureSteps(cooling.reason);
    },
  }),
  resize: clusterKind({
    body: Type.Object({
      wish: Type.Object({
        adjustment: Nullable(
          Type.Object({ type: Type.Enum([...ADJUSTMENTS]), number: Type.Number(), minStep: Integer }),
        ),
        minSize: Nullable(Integer),
        maxSize: Nullable(Integer),
        strict: Type.Boolean(),
      }),
    }),
    name: () => "CLUSTER_RESIZE",
    planForCluster: (context, cluster, { wish: spec }) => resizePlan(context, cluster, spec),
  }),
  add_nodes: clusterKind({
    body: Type.Object({ nodes: Uuids }),
    name: () => "CLUSTER_ADD_NODES",
    planForCluster: (context, cluster, { nodes }) => addNodesPlan(context, cluster, nodes),
  }),
  del_nodes: clusterKind({
    body: Type.Object({ nodes: Uuids, destroys: Type.Boolean() }),
    name: () => "CLUSTER_DEL_NODES",
    planForCluster: delNodesPlan,
  }),
  replace_nodes: clusterKind({
    /** Maps each old node to its replacement. */
    body: Type.Object({ pairs: Type.Record(Uuid, Uuid) }),
    name: () => "CLUSTER_REPLACE_NODES",
    planForCluster: (context, cluster, { pairs }) =>
      replaceNodesPlan(context, cluster, new Map(Object.entries(pairs))),
  }),
  check: clusterKind({ body: Type.Object({}), name: () => "CLUSTER_CHECK", planForCluster: checkPlan }),
  recover: clusterKind({
    body: Type.Object({ operation: Recovery, check: Type.Boolean(), capacity: Type.Boolean() }),
    name: () => "CLUSTER_RECOVER",
    planForCluster: recoverPlan,
  }),
  operate: clusterKind({
    body: Type.Object({ operation: Operation, nodes: Uuids }),
    name: () => "CLUSTER_OPERATION",
    planForCluster: operatePlan,
  }),
  attach_policy: clusterKind({
    body: Type.Object({ policy: Uuid, binding: Uuid, enabled: Type.Boolean() }),
    name: () => "CLUSTER_ATTACH_POLICY",
    planForCluster: attachPlan,
  }),
  detach_policy: clusterKind({
    body: Type.Object({ policy: Uuid }),
    name: () => "CLUSTER_DETACH_POLICY",
    planForCluster: (_context, { id }, { policy }) => [
      commands({ type: "elasticcluster.detach", id, policy }),
    ],
  }),
  update_policy: clusterKind({
    body: Type.Object({ policy: Uuid, enabled: Type.Optional(Type.Boolean()) }),
    name: () => "CLUSTER_UPDATE_POLICY",
    planForCluster: (_context, { id }, { policy, enabled }) => {
      const change = enabled === undefined ? {} : { enabled };
      return [commands({ type: "elasticcluster.set_policy", id, policy, ...change })];
    },
  }),
  create_node: standaloneKind({
    body: Type.Object({ id: Uuid, name: Type.String(), ...OwnNode, by: Uuid, profile: Uuid }),
    name: () => "NODE_CREATE",
    planStandalone: (context, { profile: id, ...node }) =>
      withProfile(context, id, (found) => createNodePlan(context, node, found)),
  }),
  create_member: clusterKind({
    body: Type.Object({ id: Uuid, ...OwnNode, profile: Uuid }),
    name: () => "NODE_CREATE",
    isConcurrent: true,
    planForCluster: (context, cluster, { profile: id, ...node }) =>
      withProfile(context, id, (found) =>
        createNodeInGroupPlan(context, cluster, { ...node, profile: found }),
      ),
  }),
  delete_node: nodeKind({
    body: Type.Object({ node: Uuid, isForced: Type.Boolean() }),
    name: () => "NODE_DELETE",
    planForNode: (context, node, { isForced }) => deleteNodePlan(context, node, isForced),
  }),
  update_node: nodeKind({
    body: Type.Object({
      node: Uuid,
      changes: Type.Object({ name, role, metadata, tainted }),
      /** A new profile recreates the node's instance. */
      profile: Nullable(Uuid),
    }),
    name: () => "NODE_UPDATE",
    isConcurrent: true,
    planForNode: (context, node, { changes, profile: id }) => {
      if (id === null) return updateNodePlan(context, node, changes, null);
      return withProfile(context, id, (found) => updateNodePlan(context, node, changes, found));
    },
  }),
  check_node: nodeKind({
    body: Type.Object({ node: Uuid }),
    name: () => "NODE_CHECK",
    isConcurrent: true,
    planForNode: checkNodePlan,
  }),
  recover_node: nodeKind({
    body: Type.Object({ node: Uuid, operation: Recovery, check: Type.Boolean() }),
    name: () => "NODE_RECOVER",
    isConcurrent: true,
    planForNode: recoverNodePlan,
  }),
  operate_node: nodeKind({
    body: Type.Object({ node: Uuid, operation: Operation }),
    name: () => "NODE_OPERATION",
    isConcurrent: true,
    planForNode: (context, node, { operation }) => operateNodePlan(context, node, operation),
  }),
};

type OrderKindName = keyof typeof KINDS;
export type ActionOrder = {
  readonly [W in OrderKindName]: { readonly what: W } & Static<(typeof KINDS)[W]["body"]>;
}[OrderKindName];

export const ACTION_ORDERS: Readonly<Record<OrderKindName, TObject>> = Object.fromEntries(
  Object.entries(KINDS).map(([what, { body }]) => [what, body]),
) as never;

/** Type-erased definition of a kind of scaling group action, for use once an order is known to match it. */
type AnyKind = Kind & Partial<ClusterKind & NodeKind & StandaloneKind>;

function kindOf({ what }: ActionOrder): AnyKind {
  return KINDS[what] as unknown as AnyKind;
}

export interface ActionRequest {
  /** A newly generated ID for the Senlin action. */
  readonly action: string;
  readonly cause: "RPC Request" | "Health Policy" | "Receiver";
  readonly inputs: Readonly<Record<string, unknown>>;
}

/** The cluster or node that an action applies to. */
export interface ActionSubject {
  /** ID of the scaling group or node that the action applies to. `of` is its current name. */
  readonly target: string;
  readonly of: string;
  readonly cluster: string | null;
  readonly timeoutS: number;
}

export function clusterSubject({ id, name: of, timeoutS }: Pick<ScalingGroup, "id" | "name" | "timeoutS">) {
  return { target: id, of, cluster: id, timeoutS } satisfies ActionSubject;
}

export function nodeSubject({ id, name: of, cluster }: Pick<GroupNode, "id" | "name" | "cluster">) {
  return { target: id, of, cluster, timeoutS: NODE_TIMEOUT_S } satisfies ActionSubject;
}

/** Builds the job for a Senlin action whose steps are already known. */
export function actionJobSpec(
  { action, cause, inputs }: ActionRequest,
  name: string,
  subject: ActionSubject,
  steps: Steps,
): JobSpec {
  return { ops: [{ name, params: { id: action, cause, ...subject, inputs }, steps }] };
}

/** Builds the job for a Senlin action that the leader plans. The steps in `before` run first. */
export function orderJobSpec(
  request: ActionRequest,
  subject: ActionSubject,
  order: ActionOrder,
  before: Steps = [],
): JobSpec {
  const timeout_ms = Math.max(1, subject.timeoutS * 1000);
  const steps = [...before, { do: "plan", order, timeout_ms } as const];
  return actionJobSpec(request, kindOf(order).name(order), subject, steps);
}

/** Builds the step for an order that names its cluster itself, in a job that may act on several. */
export const clusterOrderStep: (
  cluster: Pick<ScalingGroup, "id" | "timeoutS">,
  order: ActionOrder,
) => StepSpec = orderStep;

/** Returns the ID of the scaling group action that a job runs. A job that the Senlin API does not show is named by its own. */
export function actionIdOf({ id, ops }: Pick<Job, "id" | "ops">): string {
  const action = ops[0]?.params["id"];
  return typeof action === "string" ? action : `job-${id}`;
}

const QUEUE_LOCK_PREFIX = "messages/";

/** Returns the lock on which a cluster's queued actions wait in order, without a time limit. */
export function queueLockOf({ id }: Pick<ScalingGroup, "id">): { readonly object: string } {
  return { object: `${QUEUE_LOCK_PREFIX}${id}` };
}

/** Returns whether a scaling group's action, or for null a move, can be planned now. Most wait until their cluster has none in progress. */
export function isActionDue(
  { scalingGroups }: State,
  order: ActionOrder | null,
  cluster: string | null,
): boolean {
  const { action = null } = scalingGroups.get(cluster ?? "") ?? {};
  return action === null || (order !== null && kindOf(order).isConcurrent === true);
}

/** Expands an order for a scaling group or node into job steps, based on the current state. */
export function actionSteps(context: PlanContext, order: ActionOrder, occasion: Occasion): Steps {
  const { registry } = context.clusterView;
  const stopS = groupStopTimeoutOf(registry, registry.scalingGroups.get(occasion.cluster ?? "")) ?? 0;
  // The time that instances may take to stop does not count against the action's timeout.
  return plannedSteps(context, order, occasion).map((step) =>
    step.do === "until" && step.lenient !== true
      ? { ...step, timeout_ms: Math.min(step.timeout_ms + stopS * 1000, JOB_STEP_MS_MAX) }
      : step,
  );
}

interface Occasion {
  readonly cluster: string | null;
  readonly at: EpochMs;
}

function plannedSteps(context: PlanContext, order: ActionOrder, { cluster: id, at }: Occasion): Steps {
  const { registry } = context.clusterView;
  const { planStandalone, planForNode, planForCluster } = kindOf(order);
  if (planStandalone !== undefined) return planStandalone(context, order);
  if (planForNode !== undefined) {
    const node = registry.groupNodes.get("node" in order ? order.node : "");
    if (node !== undefined) return planForNode(context, node, order);
    // Deleting a node that is already gone succeeds.
    return order.what === "delete_node" ? [] : failureSteps("The instance could not be found.");
  }
  const cluster = registry.scalingGroups.get(id ?? "");
  return cluster === undefined || planForCluster === undefined
    ? failureSteps("The scaling group could not be found.")
    : planForCluster(context, cluster, order, at);
}

/** Returns the Senlin message and the remaining time if a cooldown blocks scaling, otherwise null. */
export function cooldown(
  registry: Pick<State, "policies">,
  cluster: ScalingGroup,
  { event, at }: { readonly event: ScalingPolicy["event"]; readonly at: EpochMs },
): { readonly reason: string; readonly leftMs: number } | null {
  const cooling = policyInCooldown(effectivePolicies(registry, cluster), event, at);
  if (cooling === null) return null;
  const { policy, lastOp, cooldownS } = cooling;
  const reason = `The ${event} action for cluster ${cluster.id} cannot be processed due to Policy ${policy} cooldown still in progress`;
  return { reason, leftMs: (lastOp ?? 0) + cooldownS * 1000 - at };
}

function withProfile({ clusterView }: PlanContext, id: string, plan: (found: Profile) => Steps): Steps {
  const found = clusterView.registry.profiles.get(id);
  return found === undefined ? failureSteps(`The profile ${id} could not be found.`) : plan(found);
}
