import { type TSchema, Type } from "typebox";

import {
  AnyObject,
  described,
  each,
  Flag,
  Integer,
  object,
  orNull,
  partial,
  Text,
  Texts,
  type Documented,
} from "#agent/api/openapi/operation.ts";
import { str } from "#agent/api/openstack/python-repr.ts";
import { type EpochMs, isoSeconds } from "#shared/lib/time.ts";
import { priorityOf } from "#shared/scaling-groups/effective-policies.ts";
import { acceptsRequests } from "#shared/scaling-groups/balancer-backends.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import {
  type Binding,
  type ScalingGroup,
  ScalingGroupStatus,
} from "#shared/registry/records/scaling-group.ts";
import { type GroupNode, GroupNodeStatus } from "#shared/registry/records/group-node.ts";
import type { Policy, Profile } from "#shared/registry/records/profile-and-policy.ts";
import type { Receiver } from "#shared/registry/records/webhook-receiver.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { OWNED, Time } from "./operation-docs.ts";

// Senlin response objects, with sorted keys. Everything is in one project, whose id is the Muster cluster's.

type State = Readonly<RegistryState>;

const PROVISIONED = {
  ...each("id profile_id status_reason", Text),
  profile_name: orNull(Text),
  init_at: Time,
  ...each("metadata data dependents", AnyObject),
};
const upper = (words: readonly string[]): TSchema =>
  Type.Enum([...new Set(["INIT", ...words.map((word) => word.toUpperCase())])]);

const SPEC = {
  ...OWNED,
  id: described(orNull(Text), "Null in the response to a validation request, which stores nothing."),
  type: Text,
  spec: AnyObject,
};
export const ProfileView = object({ ...SPEC, metadata: orNull(AnyObject) });
export const PolicyView = object({ ...SPEC, data: AnyObject });
export const ClusterView = object({
  ...OWNED,
  ...PROVISIONED,
  status: upper(ScalingGroupStatus.enum),
  ...each("desired_capacity min_size max_size timeout", Integer),
  ...each("nodes policies", described(Texts, "A list of IDs.")),
  config: AnyObject,
});
export const NodeView = object(
  {
    ...OWNED,
    ...PROVISIONED,
    status: upper(GroupNodeStatus.enum),
    cluster_id: described(Text, "Empty if the node is not in a cluster."),
    index: Integer,
    role: Text,
    physical_id: described(orNull(Text), "UUID of the node's instance."),
  },
  {
    tainted: Flag,
    details: described(
      AnyObject,
      "Details of the node's instance: `host`, `addresses`, `status`, `image`, `flavor`.",
    ),
  },
);
export const BindingView = object({
  ...each("id cluster_id cluster_name policy_id policy_name policy_type", Text),
  enabled: Flag,
  last_op: Time,
  priority: Integer,
});
export const ReceiverView = object({
  ...OWNED,
  id: Text,
  type: Type.Enum(["webhook", "message"]),
  ...each("cluster_id action", orNull(Text)),
  params: AnyObject,
  channel: described(partial(each("alarm_url notify_url", Text)), "The URL to call."),
});

export function projectOf({ cluster }: Pick<State, "cluster">): string {
  return cluster?.id.replaceAll("-", "") ?? "";
}

export function timeOf(at: EpochMs | null): string | null {
  return at === null ? null : isoSeconds(at);
}

/** Formats a time without a zone, like Python. */
export function pythonTime(at: EpochMs | null): string | null {
  return at === null ? null : `${isoSeconds(at).slice(0, -1)}.000000`;
}

export function toProfile(state: State, profile: Profile) {
  const { id, name, type, spec, metadata, by, createdAt, updatedAt } = profile;
  return {
    created_at: timeOf(createdAt),
    domain: null,
    id,
    metadata,
    name,
    project: projectOf(state),
    spec,
    type,
    updated_at: timeOf(updatedAt),
    user: by,
  } satisfies Documented<typeof ProfileView>;
}

export function toPolicy(state: State, policy: Policy) {
  const { id, name, type, spec, by, createdAt, updatedAt } = policy;
  return {
    created_at: timeOf(createdAt),
    data: {},
    domain: null,
    id,
    name,
    project: projectOf(state),
    spec,
    type,
    updated_at: timeOf(updatedAt),
    user: by,
  } satisfies Documented<typeof PolicyView>;
}

export function toCluster(
  state: State,
  cluster: ScalingGroup,
  nodes: readonly GroupNode[] = nodesOfCluster(state, cluster.id),
) {
  return {
    config: cluster.config,
    created_at: timeOf(cluster.createdAt),
    data: toClusterData(cluster),
    dependents: {},
    desired_capacity: cluster.desired,
    domain: null,
    id: cluster.id,
    init_at: timeOf(cluster.initAt),
    max_size: cluster.maxSize,
    metadata: cluster.metadata,
    min_size: cluster.minSize,
    name: cluster.name,
    nodes: nodes.map(({ id }) => id),
    policies: cluster.policies.map(({ policy }) => policy),
    profile_id: cluster.profile,
    profile_name: state.profiles.get(cluster.profile)?.name ?? null,
    project: projectOf(state),
    status: cluster.status.toUpperCase(),
    status_reason: cluster.reason,
    timeout: cluster.timeoutS,
    updated_at: timeOf(cluster.updatedAt),
    user: cluster.by,
  } satisfies Documented<typeof ClusterView>;
}

function toClusterData({ policies }: ScalingGroup) {
  const balanced = policies.flatMap(({ policy, address }) =>
    address === undefined ? [] : [[policy, { vip_address: address }]],
  );
  return balanced.length === 0 ? {} : { loadbalancers: Object.fromEntries(balanced) as object };
}

/** `lb_member` is the id of the instance that serves the load balancer's traffic. */
function toNodeData({ scalingGroups }: State, node: GroupNode) {
  const cluster = node.cluster === null ? undefined : scalingGroups.get(node.cluster);
  const isBalanced = cluster?.policies.some(({ enabled, address }) => enabled && address !== undefined);
  return {
    ...(cluster !== undefined && isBalanced && acceptsRequests(cluster, node)
      ? { lb_member: node.instance }
      : {}),
    ...(node.region === null && node.zone === null ? {} : { placement: placementOf(node) }),
  };
}

function placementOf({ region, zone }: GroupNode): object {
  return { ...(region === null ? {} : { region_name: region }), ...(zone === null ? {} : { zone }) };
}

export function toNode(
  state: State,
  node: GroupNode,
  { includesTainted }: { readonly includesTainted: boolean },
) {
  const hasInstance = state.instances.has(node.instance);
  return {
    cluster_id: node.cluster ?? "",
    created_at: timeOf(node.createdAt),
    data: toNodeData(state, node),
    dependents: {},
    domain: null,
    id: node.id,
    index: node.index,
    init_at: timeOf(node.initAt),
    metadata: node.metadata,
    name: node.name,
    physical_id: hasInstance && node.createdAt !== null ? node.instance : null,
    profile_id: node.profile,
    profile_name: state.profiles.get(node.profile)?.name ?? null,
    project: projectOf(state),
    role: node.role,
    status: node.status.toUpperCase(),
    status_reason: node.reason,
    ...(includesTainted ? { tainted: node.tainted } : {}),
    updated_at: timeOf(node.updatedAt),
    user: node.by,
  } satisfies Documented<typeof NodeView>;
}

/** Field overrides that make a create response show the resource as still initializing. */
export const INITIAL_STATE = {
  created_at: null,
  status: "INIT",
  status_reason: "Initializing",
  updated_at: null,
};

export interface BoundPolicy {
  readonly cluster: ScalingGroup;
  readonly binding: Binding;
  readonly policy: Policy;
}

export function boundPolicies({ policies }: State, cluster: ScalingGroup): readonly BoundPolicy[] {
  return cluster.policies.flatMap((binding) => {
    const policy = policies.get(binding.policy);
    return policy === undefined ? [] : [{ cluster, binding, policy }];
  });
}

export function toBinding({ cluster, binding, policy }: BoundPolicy) {
  return {
    cluster_id: cluster.id,
    cluster_name: cluster.name,
    data: null,
    enabled: binding.enabled,
    id: binding.id,
    last_op: pythonTime(binding.lastOp),
    policy_id: policy.id,
    policy_name: policy.name,
    policy_type: policy.type,
    priority: priorityOf(policy),
  } satisfies Documented<typeof BindingView>;
}

export function toReceiver(state: State, receiver: Receiver, baseUrl: string) {
  const { id, name, kind, cluster, action, params, by, createdAt, updatedAt } = receiver;
  const query = new URLSearchParams({ V: "2" });
  for (const [key, value] of Object.entries(params)) query.set(key, str(value));
  const channel =
    kind === "webhook"
      ? { alarm_url: `${baseUrl}/v1/webhooks/${id}/trigger?${query.toString()}` }
      : { notify_url: `${baseUrl}/clustering/v1/receivers/${id}/notify` };
  return {
    action,
    actor: {},
    channel,
    cluster_id: cluster,
    created_at: timeOf(createdAt),
    domain: null,
    id,
    name,
    params,
    project: projectOf(state),
    type: kind,
    updated_at: timeOf(updatedAt),
    user: by,
  } satisfies Documented<typeof ReceiverView>;
}
