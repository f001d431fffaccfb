import { addressOfGroup } from "#shared/registry/queries/addresses.ts";
import type { Binding, ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Policy } from "#shared/registry/records/profile-and-policy.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { parseBalancerSettings, type BalancerSettings } from "./balancer-policy-settings.ts";
import { textOf, type Values } from "./spec-property-resolver.ts";
import type { Adjustment } from "./resize-calculation.ts";
import { policyType, propertiesOf } from "./profile-policy-validation.ts";
import type { DELETION_CRITERIA, RECOVERY_ACTIONS } from "#shared/scaling-groups/spec-types/policy-types.ts";

/** The order in which policy types apply, lowest first (Senlin clusters API). */
const PRIORITIES: Readonly<Record<string, number>> = {
  "senlin.policy.scaling": 100,
  "senlin.policy.batch": 200,
  "senlin.policy.region_placement": 200,
  "senlin.policy.zone_placement": 300,
  "senlin.policy.affinity": 300,
  "senlin.policy.deletion": 400,
  "senlin.policy.loadbalance": 500,
  "senlin.policy.health": 600,
};

export function priorityOf({ type }: Pick<Policy, "type">): number {
  return PRIORITIES[type.replace(/-[^-]*$/, "")] ?? 0;
}

export interface ScalingPolicy {
  readonly policy: string;
  readonly event: "CLUSTER_SCALE_IN" | "CLUSTER_SCALE_OUT";
  readonly adjustment: Adjustment;
  readonly bestEffort: boolean;
  readonly cooldownS: number;
  readonly lastOp: Binding["lastOp"];
}

/** The webhook that is notified before nodes are deleted, and how long their deletion waits. */
export interface DeletionHook {
  /** URL of the deletion webhook. If null, clients must poll for nodes that await deletion. */
  readonly url: string | null;
  readonly timeoutS: number;
}

export interface DeletionPolicy {
  readonly criteria: (typeof DELETION_CRITERIA)[number];
  readonly destroys: boolean;
  readonly graceS: number;
  readonly reducesDesired: boolean;
  readonly hook: DeletionHook | null;
}

export interface BatchPolicy {
  readonly minInService: number;
  /** Maximum number of nodes in one update batch, or -1 for no limit. */
  readonly maxSize: number;
  readonly pauseS: number;
}

export interface Zone {
  readonly name: string;
  readonly weight: number;
  /** Maximum number of nodes in the zone. Unlimited if omitted or -1. */
  readonly cap?: number;
}

interface Affinity {
  readonly rule: "affinity" | "anti-affinity" | "soft-affinity" | "soft-anti-affinity";
  readonly zone: string | null;
}

export interface HealthPolicy {
  /** How long after its creation or last update a node is exempt from recovery. */
  readonly gracePeriodS: number;
  readonly recovery: (typeof RECOVERY_ACTIONS)[number];
}

/** The settings of a scaling group's enabled policies. Only scaling policies can occur more than once. */
export interface EffectivePolicies {
  readonly scaling: readonly ScalingPolicy[];
  readonly deletion: DeletionPolicy | null;
  readonly batches: BatchPolicy | null;
  readonly regions: readonly Zone[] | null;
  readonly zones: readonly Zone[] | null;
  readonly affinity: Affinity | null;
  readonly balancing: BalancerSettings | null;
  readonly health: HealthPolicy | null;
}

/** A cluster's list of bindings is replaced whenever it changes, and an attached policy's spec never does. */
const BY_BINDINGS = new WeakMap<readonly Binding[], EffectivePolicies>();

export function effectivePolicies(
  state: Pick<RegistryState, "policies">,
  cluster: ScalingGroup,
): EffectivePolicies {
  const known = BY_BINDINGS.get(cluster.policies) ?? readPolicies(state, cluster);
  BY_BINDINGS.set(cluster.policies, known);
  return known;
}

/** Whether a load balancer serves a cluster, on the port of its policy or on that of its address. */
export function isBalanced(
  state: Pick<RegistryState, "policies" | "addresses">,
  cluster: ScalingGroup,
): boolean {
  return effectivePolicies(state, cluster).balancing !== null || addressOfGroup(state, cluster) !== undefined;
}

/** Returns the cluster whose load balancer has this port. */
export function groupOnPort(
  state: Pick<RegistryState, "policies" | "scalingGroups">,
  port: number,
): ScalingGroup | undefined {
  return state.scalingGroups
    .values()
    .find((one) => one.policies.length > 0 && effectivePolicies(state, one).balancing?.port === port);
}

function readPolicies(
  { policies }: Pick<RegistryState, "policies">,
  cluster: ScalingGroup,
): EffectivePolicies {
  const bound = cluster.policies.flatMap((binding) => {
    const policy = policies.get(binding.policy);
    const type = binding.enabled && policy !== undefined ? policyType(policy.type) : undefined;
    if (policy === undefined || type === undefined) return [];
    return [
      { kind: type.name.replace("senlin.policy.", ""), binding, properties: propertiesOf(type, policy.spec) },
    ];
  });
  const of = (kind: string): Values | null => bound.find((one) => one.kind === kind)?.properties ?? null;
  const affinity = of("affinity");
  const zone = affinity?.["availability_zone"] ?? null;
  return {
    scaling: bound.flatMap(({ kind, binding, properties }) =>
      kind === "scaling" ? [scalingOf(binding, properties)] : [],
    ),
    deletion: mapNullable(of("deletion"), (properties) => ({
      criteria: properties["criteria"] as DeletionPolicy["criteria"],
      destroys: properties["destroy_after_deletion"] === true,
      graceS: Number(properties["grace_period"]),
      reducesDesired: properties["reduce_desired_capacity"] === true,
      hook: hookOf((properties["hooks"] ?? {}) as Values),
    })),
    batches: mapNullable(of("batch"), (properties) => ({
      minInService: Number(properties["min_in_service"]),
      maxSize: Number(properties["max_batch_size"]),
      pauseS: Number(properties["pause_time"]),
    })),
    regions: mapNullable(of("region_placement"), (properties) => properties["regions"] as readonly Zone[]),
    zones: mapNullable(of("zone_placement"), (properties) => properties["zones"] as readonly Zone[]),
    affinity: mapNullable(affinity, (properties) => ({
      rule: (properties["servergroup"] as Values)["policies"] as Affinity["rule"],
      zone: zone === null ? null : textOf(zone),
    })),
    balancing: mapNullable(of("loadbalance"), parseBalancerSettings),
    health: mapNullable(of("health"), healthOf),
  };
}

function mapNullable<T>(properties: Values | null, read: (properties: Values) => T): T | null {
  return properties === null ? null : read(properties);
}

function scalingOf({ policy, lastOp }: Binding, { event, adjustment }: Values): ScalingPolicy {
  const { type, number, min_step, best_effort, cooldown } = adjustment as Values;
  return {
    policy,
    event: event as ScalingPolicy["event"],
    adjustment: { type: type as Adjustment["type"], number: Number(number), minStep: Number(min_step) },
    bestEffort: best_effort === true,
    cooldownS: Number(cooldown),
    lastOp,
  };
}

function hookOf({ type, params, timeout }: Values): DeletionHook | null {
  if (type === undefined) return null;
  const url = type === "webhook" ? textOf((params as Values)["url"]) : null;
  return { url, timeoutS: Number(timeout) };
}

function healthOf({ detection, recovery }: Values): HealthPolicy {
  const properties = detection as Values;
  const options = (properties["options"] ?? properties) as Values;
  const [action] = ((recovery as Values)["actions"] ?? []) as readonly {
    readonly name: HealthPolicy["recovery"];
  }[];
  return { gracePeriodS: Number(options["node_update_timeout"]), recovery: action?.name ?? "RECREATE" };
}

/** Returns the settings of a cluster's load balancer, or null if there is none. */
export function balancingOf(
  registry: Pick<RegistryState, "policies" | "scalingGroups">,
  id: string | null,
): BalancerSettings | null {
  const cluster = registry.scalingGroups.get(id ?? "");
  return cluster === undefined ? null : effectivePolicies(registry, cluster).balancing;
}
