import type { Binding, ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { Policy } from "#shared/registry/records/profile.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { balancingOf, type Balancing } from "./balancing.ts";
import { textOf } from "./fields.ts";
import type { Adjustment } from "./sizes.ts";
import { policyType, propertiesOf } from "./specs.ts";
import type { CRITERIA, RECOVERIES } from "./types/policy-types.ts";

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

export interface Scaling {
  readonly policy: string;
  readonly event: "CLUSTER_SCALE_IN" | "CLUSTER_SCALE_OUT";
  readonly adjustment: Adjustment;
  readonly bestEffort: boolean;
  readonly cooldownS: number;
  readonly lastOp: Binding["lastOp"];
}

/** The webhook that is notified before nodes are deleted, and how long their deletion waits. */
export interface Hook {
  /** If null, no webhook is called and clients must poll for waiting nodes. */
  readonly url: string | null;
  readonly timeoutS: number;
}

export interface Deletion {
  readonly criteria: (typeof CRITERIA)[number];
  readonly destroys: boolean;
  readonly graceS: number;
  readonly reducesDesired: boolean;
  readonly hook: Hook | null;
}

export interface Batches {
  readonly minInService: number;
  /** Maximum batch size, or -1 for no limit. */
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

export interface Health {
  /** How long after its creation or last update a node is exempt from recovery. */
  readonly patienceS: number;
  readonly recovery: (typeof RECOVERIES)[number];
}

/** The settings of an elastic cluster's enabled policies. Only scaling policies can occur more than once. */
export interface Acting {
  readonly scaling: readonly Scaling[];
  readonly deletion: Deletion | null;
  readonly batches: Batches | null;
  readonly regions: readonly Zone[] | null;
  readonly zones: readonly Zone[] | null;
  readonly affinity: Affinity | null;
  readonly balancing: Balancing | null;
  readonly health: Health | null;
}

type Values = Readonly<Record<string, unknown>>;

export function actingPolicies(
  { policies }: Pick<RegistryState, "policies">,
  cluster: ElasticCluster,
): Acting {
  const bound = cluster.policies.flatMap((binding) => {
    const policy = policies.get(binding.policy);
    const type = binding.enabled && policy !== undefined ? policyType(policy.type) : undefined;
    if (policy === undefined || type === undefined) return [];
    return [
      { kind: type.name.replace("senlin.policy.", ""), binding, said: propertiesOf(type, policy.spec) },
    ];
  });
  const of = (kind: string): Values | null => bound.find((one) => one.kind === kind)?.said ?? null;
  const affinity = of("affinity");
  const zone = affinity?.["availability_zone"] ?? null;
  return {
    scaling: bound.flatMap(({ kind, binding, said }) =>
      kind === "scaling" ? [scalingOf(binding, said)] : [],
    ),
    deletion: mapped(of("deletion"), (said) => ({
      criteria: said["criteria"] as Deletion["criteria"],
      destroys: said["destroy_after_deletion"] === true,
      graceS: Number(said["grace_period"]),
      reducesDesired: said["reduce_desired_capacity"] === true,
      hook: hookOf((said["hooks"] ?? {}) as Values),
    })),
    batches: mapped(of("batch"), (said) => ({
      minInService: Number(said["min_in_service"]),
      maxSize: Number(said["max_batch_size"]),
      pauseS: Number(said["pause_time"]),
    })),
    regions: mapped(of("region_placement"), (said) => said["regions"] as readonly Zone[]),
    zones: mapped(of("zone_placement"), (said) => said["zones"] as readonly Zone[]),
    affinity: mapped(affinity, (said) => ({
      rule: (said["servergroup"] as Values)["policies"] as Affinity["rule"],
      zone: zone === null ? null : textOf(zone),
    })),
    balancing: mapped(of("loadbalance"), balancingOf),
    health: mapped(of("health"), healthOf),
  };
}

function mapped<T>(said: Values | null, read: (said: Values) => T): T | null {
  return said === null ? null : read(said);
}

function scalingOf({ policy, lastOp }: Binding, { event, adjustment }: Values): Scaling {
  const { type, number, min_step, best_effort, cooldown } = adjustment as Values;
  return {
    policy,
    event: event as Scaling["event"],
    adjustment: { type: type as Adjustment["type"], number: Number(number), minStep: Number(min_step) },
    bestEffort: best_effort === true,
    cooldownS: Number(cooldown),
    lastOp,
  };
}

function hookOf({ type, params, timeout }: Values): Hook | null {
  if (type === undefined) return null;
  const url = type === "webhook" ? textOf((params as Values)["url"]) : null;
  return { url, timeoutS: Number(timeout) };
}

function healthOf({ detection, recovery }: Values): Health {
  const said = detection as Values;
  const options = (said["options"] ?? said) as Values;
  const [action] = ((recovery as Values)["actions"] ?? []) as readonly {
    readonly name: Health["recovery"];
  }[];
  return { patienceS: Number(options["node_update_timeout"]), recovery: action?.name ?? "RECREATE" };
}
