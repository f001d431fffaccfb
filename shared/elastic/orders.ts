import { Type, type Static, type TObject } from "typebox";

import type { JobWish, StepWish } from "#shared/jobs/wish.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { elasticClusterRules } from "#shared/registry/reducers/elastic-cluster.ts";
import { elasticNodeRules } from "#shared/registry/reducers/elastic-node.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import { Uuid } from "#shared/registry/records/fields.ts";
import { Free, type Profile } from "#shared/registry/records/profile.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { actingPolicies, type Scaling } from "./acting.ts";
import { commands, failing, NODE_TIMEOUT_S, type Ask } from "./plans/action.ts";
import {
  addNodesPlan,
  checkPlan,
  deletePlan,
  delNodesPlan,
  fillPlan,
  operatePlan,
  recoverPlan,
  replaceNodesPlan,
  updatePlan,
} from "./plans/clusters.ts";
import {
  checkNodePlan,
  createMemberPlan,
  createNodePlan,
  deleteNodePlan,
  operateNodePlan,
  recoverNodePlan,
  updateNodePlan,
} from "./plans/nodes.ts";
import { attachPlan } from "./plans/policies.ts";
import { coolingPolicy, resizePlan, scalePlan } from "./plans/sizing.ts";
import { ADJUSTMENTS } from "./sizes.ts";
import { RECOVERIES } from "./types/policy-types.ts";

// Orders for elastic clusters and their nodes. Each Senlin action is a job with one operation. The leader plans its
// steps when it is due, because they depend on the cluster's state at that time.

type Steps = readonly StepWish[];
type State = Readonly<RegistryState>;

interface Kind<S extends TObject = TObject> {
  readonly body: S;
  /** Returns the Senlin action name. */
  readonly name: (order: Static<S>) => string;
  /** Set if the action does not wait for other actions on the cluster. */
  readonly isBeside?: true;
}

interface ClusterKind<S extends TObject = TObject> extends Kind<S> {
  readonly ofCluster: (ask: Ask, cluster: ElasticCluster, order: Static<S>, at: EpochMs) => Steps;
}

interface NodeKind<S extends TObject = TObject> extends Kind<S> {
  readonly ofNode: (ask: Ask, node: ElasticNode, order: Static<S>) => Steps;
}

interface FreeKind<S extends TObject = TObject> extends Kind<S> {
  readonly ofNone: (ask: Ask, order: Static<S>) => Steps;
}

const clusterKind = <S extends TObject>(kind: ClusterKind<S>): ClusterKind<S> => kind;
const nodeKind = <S extends TObject>(kind: NodeKind<S>): NodeKind<S> => kind;
const freeKind = <S extends TObject>(kind: FreeKind<S>): FreeKind<S> => kind;

const OrNull = <S extends Type.TSchema>(schema: S) => Type.Union([schema, Type.Null()]);
const Whole = Type.Integer();
const Uuids = Type.Array(Uuid);
const Recovery = Type.Enum([...RECOVERIES]);
const { operation: Operation } = elasticNodeRules["elasticnode.operate"].body.properties;
const { name, metadata, config, timeout_s, profile } =
  elasticClusterRules["elasticcluster.set"].body.properties;
const { role, tainted } = elasticNodeRules["elasticnode.set"].body.properties;
const OwnNode = { role: Type.String(), metadata: Free };

const KINDS = {
  fill: clusterKind({ body: Type.Object({}), name: () => "CLUSTER_CREATE", ofCluster: fillPlan }),
  delete: clusterKind({
    body: Type.Object({ isForced: Type.Boolean() }),
    name: () => "CLUSTER_DELETE",
    isBeside: true,
    ofCluster: (ask, cluster, { isForced }) => deletePlan(ask, cluster, isForced),
  }),
  update: clusterKind({
    body: Type.Object({
      changes: Type.Object({ name, metadata, config, timeout_s, profile }),
      profileOnly: Type.Boolean(),
    }),
    name: () => "CLUSTER_UPDATE",
    ofCluster: updatePlan,
  }),
  scale: clusterKind({
    body: Type.Object({
      event: Type.Enum(["CLUSTER_SCALE_OUT", "CLUSTER_SCALE_IN"]),
      /** Number of nodes to add or remove. Null defers to the scaling policies. */
      count: OrNull(Whole),
    }),
    name: ({ event }) => event,
    ofCluster: (ask, cluster, order, at) => {
      const cooling = cooldown(ask.scene.registry, cluster, { event: order.event, at });
      return cooling === null ? scalePlan(ask, cluster, order) : failing(cooling.reason);
    },
  }),
  resize: clusterKind({
    body: Type.Object({
      wish: Type.Object({
        adjustment: OrNull(
          Type.Object({ type: Type.Enum([...ADJUSTMENTS]), number: Type.Number(), minStep: Whole }),
        ),
        minSize: OrNull(Whole),
        maxSize: OrNull(Whole),
        strict: Type.Boolean(),
      }),
    }),
    name: () => "CLUSTER_RESIZE",
    ofCluster: (ask, cluster, { wish }) => resizePlan(ask, cluster, wish),
  }),
  add_nodes: clusterKind({
    body: Type.Object({ nodes: Uuids }),
    name: () => "CLUSTER_ADD_NODES",
    ofCluster: (ask, cluster, { nodes }) => addNodesPlan(ask, cluster, nodes),
  }),
  del_nodes: clusterKind({
    body: Type.Object({ nodes: Uuids, destroys: Type.Boolean() }),
    name: () => "CLUSTER_DEL_NODES",
    ofCluster: delNodesPlan,
  }),
  replace_nodes: clusterKind({
    /** Maps each old node to its replacement. */
    body: Type.Object({ pairs: Type.Record(Uuid, Uuid) }),
    name: () => "CLUSTER_REPLACE_NODES",
    ofCluster: (ask, cluster, { pairs }) => replaceNodesPlan(ask, cluster, new Map(Object.entries(pairs))),
  }),
  check: clusterKind({ body: Type.Object({}), name: () => "CLUSTER_CHECK", ofCluster: checkPlan }),
  recover: clusterKind({
    body: Type.Object({ operation: Recovery, check: Type.Boolean(), capacity: Type.Boolean() }),
    name: () => "CLUSTER_RECOVER",
    ofCluster: recoverPlan,
  }),
  operate: clusterKind({
    body: Type.Object({ operation: Operation, nodes: Uuids }),
    name: () => "CLUSTER_OPERATION",
    ofCluster: operatePlan,
  }),
  attach_policy: clusterKind({
    body: Type.Object({ policy: Uuid, binding: Uuid, enabled: Type.Boolean() }),
    name: () => "CLUSTER_ATTACH_POLICY",
    ofCluster: attachPlan,
  }),
  detach_policy: clusterKind({
    body: Type.Object({ policy: Uuid }),
    name: () => "CLUSTER_DETACH_POLICY",
    ofCluster: (_ask, { id }, { policy }) => [commands({ type: "elasticcluster.detach", id, policy })],
  }),
  update_policy: clusterKind({
    body: Type.Object({ policy: Uuid, enabled: Type.Optional(Type.Boolean()) }),
    name: () => "CLUSTER_UPDATE_POLICY",
    ofCluster: (_ask, { id }, { policy, enabled }) => {
      const change = enabled === undefined ? {} : { enabled };
      return [commands({ type: "elasticcluster.set_policy", id, policy, ...change })];
    },
  }),
  create_node: freeKind({
    body: Type.Object({ id: Uuid, name: Type.String(), ...OwnNode, by: Uuid, profile: Uuid }),
    name: () => "NODE_CREATE",
    ofNone: (ask, { profile: id, ...node }) => {
      const made = profileOf(ask, id);
      return typeof made === "string" ? failing(made) : createNodePlan(ask, node, made);
    },
  }),
  create_member: clusterKind({
    body: Type.Object({ id: Uuid, ...OwnNode, profile: Uuid }),
    name: () => "NODE_CREATE",
    isBeside: true,
    ofCluster: (ask, cluster, { profile: id, ...node }) => {
      const made = profileOf(ask, id);
      return typeof made === "string"
        ? failing(made)
        : createMemberPlan(ask, cluster, { ...node, profile: made });
    },
  }),
  delete_node: nodeKind({
    body: Type.Object({ node: Uuid, isForced: Type.Boolean() }),
    name: () => "NODE_DELETE",
    ofNode: (ask, node, { isForced }) => deleteNodePlan(ask, node, isForced),
  }),
  update_node: nodeKind({
    body: Type.Object({
      node: Uuid,
      changes: Type.Object({ name, role, metadata, tainted }),
      /** A new profile recreates the node's instance. */
      profile: OrNull(Uuid),
    }),
    name: () => "NODE_UPDATE",
    isBeside: true,
    ofNode: (ask, node, { changes, profile: id }) => {
      const made = id === null ? null : profileOf(ask, id);
      return typeof made === "string" ? failing(made) : updateNodePlan(ask, node, changes, made);
    },
  }),
  check_node: nodeKind({
    body: Type.Object({ node: Uuid }),
    name: () => "NODE_CHECK",
    isBeside: true,
    ofNode: checkNodePlan,
  }),
  recover_node: nodeKind({
    body: Type.Object({ node: Uuid, operation: Recovery, check: Type.Boolean() }),
    name: () => "NODE_RECOVER",
    isBeside: true,
    ofNode: recoverNodePlan,
  }),
  operate_node: nodeKind({
    body: Type.Object({ node: Uuid, operation: Operation }),
    name: () => "NODE_OPERATION",
    isBeside: true,
    ofNode: (ask, node, { operation }) => operateNodePlan(ask, node, operation),
  }),
};

type What = keyof typeof KINDS;
export type ElasticOrder = {
  readonly [W in What]: { readonly what: W } & Static<(typeof KINDS)[W]["body"]>;
}[What];

/** The schema of each elastic order, by kind. */
export const ELASTIC_ORDERS: Readonly<Record<What, TObject>> = Object.fromEntries(
  Object.entries(KINDS).map(([what, { body }]) => [what, body]),
) as never;

/** Type-erased order kind, for use once an order is known to match it. */
type AnyKind = Kind & Partial<ClusterKind & NodeKind & FreeKind>;

function kindOf({ what }: ElasticOrder): AnyKind {
  return KINDS[what] as unknown as AnyKind;
}

/** An action's ID and cause, and the inputs shown to API clients. */
export interface Wanted {
  /** A newly generated action ID. */
  readonly action: string;
  readonly cause: "RPC Request" | "Health Policy" | "Receiver";
  readonly inputs: Readonly<Record<string, unknown>>;
}

/** The cluster or node that an action applies to. */
export interface Subject {
  /** ID of the cluster or node. `of` is its current name. */
  readonly target: string;
  readonly of: string;
  /** ID of the affected cluster, if any. */
  readonly cluster: string | null;
  readonly timeoutS: number;
}

export function clusterSubject({ id, name: of, timeoutS }: Pick<ElasticCluster, "id" | "name" | "timeoutS">) {
  return { target: id, of, cluster: id, timeoutS } satisfies Subject;
}

export function nodeSubject({ id, name: of, cluster }: Pick<ElasticNode, "id" | "name" | "cluster">) {
  return { target: id, of, cluster, timeoutS: NODE_TIMEOUT_S } satisfies Subject;
}

/** Builds the job for an action whose steps are already known. */
export function actionWish(
  { action, cause, inputs }: Wanted,
  name: string,
  subject: Subject,
  steps: Steps,
): JobWish {
  return { ops: [{ name, params: { id: action, cause, ...subject, inputs }, steps }] };
}

/** Builds the job for an action that the leader plans. The steps in `before` run first. */
export function orderWish(
  wanted: Wanted,
  subject: Subject,
  order: ElasticOrder,
  before: Steps = [],
): JobWish {
  const timeout_ms = Math.max(1, subject.timeoutS * 1000);
  const steps = [...before, { do: "plan", order, timeout_ms } as const];
  return actionWish(wanted, kindOf(order).name(order), subject, steps);
}

const LINE = "messages/";

/** Returns the lock on which a cluster's queued actions wait in order, without a time limit. */
export function lineOf({ id }: Pick<ElasticCluster, "id">): { readonly object: string } {
  return { object: `${LINE}${id}` };
}

export function isInLine({ locks = [] }: Pick<JobWish, "locks">): boolean {
  return locks.some(({ object }) => object.startsWith(LINE));
}

/** Returns whether an order can be planned now. Most wait until their cluster has no action in progress. */
export function isElasticDue(
  { elasticClusters }: State,
  order: ElasticOrder,
  cluster: string | null,
): boolean {
  const { action = null } = elasticClusters.get(cluster ?? "") ?? {};
  return action === null || kindOf(order).isBeside === true;
}

/** Expands an order into steps, based on the current state. */
export function elasticSteps(
  ask: Ask,
  order: ElasticOrder,
  { cluster: id, at }: { readonly cluster: string | null; readonly at: EpochMs },
): Steps {
  const { registry } = ask.scene;
  const { ofNone, ofNode, ofCluster } = kindOf(order);
  if (ofNone !== undefined) return ofNone(ask, order);
  if (ofNode !== undefined) {
    const node = registry.elasticNodes.get("node" in order ? order.node : "");
    if (node !== undefined) return ofNode(ask, node, order);
    // Deleting a node that is already gone succeeds.
    return order.what === "delete_node" ? [] : failing("The node could not be found.");
  }
  const cluster = registry.elasticClusters.get(id ?? "");
  return cluster === undefined || ofCluster === undefined
    ? failing("The cluster could not be found.")
    : ofCluster(ask, cluster, order, at);
}

/** Returns the Senlin message and the remaining time if a cooldown blocks scaling, otherwise null. */
export function cooldown(
  registry: Pick<State, "policies">,
  cluster: ElasticCluster,
  { event, at }: { readonly event: Scaling["event"]; readonly at: EpochMs },
): { readonly reason: string; readonly leftMs: number } | null {
  const cooling = coolingPolicy(actingPolicies(registry, cluster), event, at);
  if (cooling === null) return null;
  const { policy, lastOp, cooldownS } = cooling;
  const reason = `The ${event} action for cluster ${cluster.id} cannot be processed due to Policy ${policy} cooldown still in progress`;
  return { reason, leftMs: (lastOp ?? 0) + cooldownS * 1000 - at };
}

function profileOf({ scene }: Ask, id: string): Profile | string {
  return scene.registry.profiles.get(id) ?? `The profile ${id} could not be found.`;
}
