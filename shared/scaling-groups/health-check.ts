import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { sampleNameOf, type Https } from "#shared/model/https.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { BalancerSettings, HealthMonitor } from "./balancer-policy-settings.ts";
import { effectivePolicies, isBalanced } from "./effective-policies.ts";
import {
  healthMapOf,
  runsInside,
  START_S_DEFAULT,
  START_S_MAX,
  type Health,
  type HealthMap,
} from "#shared/model/health.ts";
import type { InstanceHealth, InstanceReport } from "#shared/model/instance-reports.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { isStandalone } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

// Which health check applies to an instance. Its host runs it, and so do its group's load balancers.

type State = Pick<RegistryState, "policies" | "scalingGroups" | "addresses">;

/** With these values, a hung instance counts as failing after about 20 s, and one that refuses connections after 6 s. */
const CONNECT: HealthMonitor = { everyS: 2, timeoutS: 5, fall: 3, isTls: false, http: null };
/** A command costs much more CPU time than a request, and shares the instance's limit. */
const COMMAND: HealthMonitor = { ...CONNECT, everyS: 10, timeoutS: 10 };
const GET = { method: "GET", codes: "200-399" };

export interface HealthCheck extends HealthMonitor {
  /** Differs between checks that ask something else of an instance. */
  readonly id: number;
  /** Whether an instance that has started is failed when it stops passing. */
  readonly isContinuous: boolean;
  /** The workload's `health`, unless that is only a group's path or comes from a policy. */
  readonly spec?: HealthMap;
}

/** Only finds out when a new process has opened its port. */
export const LISTENING_CHECK: HealthCheck = { ...CONNECT, id: 0, isContinuous: false };

/** Returns the health check of an instance, whether it is standalone or a node's. */
export function instanceCheckOf(state: Readonly<RegistryState>, instance: Instance): HealthCheck | null {
  const node = groupNodeOf(state, instance.uuid);
  return node === undefined ? standaloneCheckOf(instance) : healthCheckOf(state, node);
}

function standaloneCheckOf(instance: Instance): HealthCheck | null {
  const { health, https } = instance;
  return health === undefined || !isStandalone(instance) ? null : checkOf(healthMapOf(health), null, https);
}

/** Returns a node's health check, or null if it is healthy whenever it runs. */
export function healthCheckOf(
  state: State,
  node: Pick<GroupNode, "cluster" | "profile">,
): HealthCheck | null {
  const cluster = state.scalingGroups.get(node.cluster ?? "");
  if (cluster === undefined) return null;
  const { health = null, stable, https } = cluster.desiredState ?? {};
  const { balancing } = effectivePolicies(state, cluster);
  // An outdated instance may not pass the new release's check.
  const isOutdated = hasMixedChecks(cluster) && node.profile !== cluster.profile;
  const own = !isOutdated ? health : stable?.profile === node.profile ? stable.health : null;
  if (own !== null && typeof own !== "string") return checkOf(own, balancing, https);
  const monitor = monitorOf(health, balancing, https);
  if (!isBalanced(state, cluster) && (monitor === null || isOutdated)) return null;
  const used = monitor === null || isOutdated ? CONNECT : monitor;
  return { ...used, id: idOf(used), isContinuous: isReconciled(cluster) && monitor !== null };
}

function checkOf(spec: HealthMap, balancing: BalancerSettings | null, https: Https | undefined): HealthCheck {
  const monitor = runsInside(spec)
    ? withTimes(COMMAND, spec)
    : (monitorOf(spec, balancing, https) ?? CONNECT);
  const id = runsInside(spec) ? fnv1a52(canonicalJson(spec.command ?? "image")) : idOf(monitor);
  return { ...monitor, id, isContinuous: true, spec };
}

/** Hosts and the leader compare this ID, so all their versions must compute it alike. */
const idOf = ({ http, isTls }: HealthMonitor): number =>
  fnv1a52(canonicalJson([http && pickFields(http, ["method", "path", "codes"]), isTls]));

/** Completes a check that says `image` with that image's `HEALTHCHECK`. The workload's own times win. */
export function withImageCheck(check: HealthCheck, ofImage: HealthMap): HealthCheck {
  const spec = { ...ofImage, ...check.spec };
  return { ...withTimes(check, spec), spec };
}

/** How long an instance may take to pass for the first time: as long as under Compose, and at least the default. */
export function startLimitOf({ everyS, fall, spec }: HealthCheck): number {
  const askedS = spec === undefined ? 0 : (spec.start_period_s ?? 0) + fall * everyS;
  return Math.min(Math.max(START_S_DEFAULT, askedS), START_S_MAX);
}

/** Returns a cluster's load balancer with its health check, or null if it has none. */
export function balancerOf(state: Pick<State, "policies">, cluster: ScalingGroup): BalancerSettings | null {
  const { balancing } = effectivePolicies(state, cluster);
  return balancing && { ...balancing, monitor: balancerMonitorOf(cluster, balancing) };
}

/** All backends share one check, so it only connects while releases have different ones. */
export function balancerMonitorOf(
  cluster: ScalingGroup,
  balancing: BalancerSettings | null,
): HealthMonitor | null {
  const { health = null, https } = cluster.desiredState ?? {};
  const monitor = monitorOf(health, balancing, https);
  return monitor && hasMixedChecks(cluster) ? { ...monitor, http: null } : monitor;
}

/** Returns how an instance's port is checked. Beside a command, that is only a connection. */
function monitorOf(
  health: Health | null,
  balancing: BalancerSettings | null,
  https: Https | undefined,
): HealthMonitor | null {
  const ofPolicy = balancing?.monitor ?? null;
  const site = https && { site: sampleNameOf(https) };
  if (health === null)
    return ofPolicy && { ...ofPolicy, http: ofPolicy.http && { ...ofPolicy.http, ...site } };
  const spec = healthMapOf(health);
  const http = spec.path === undefined ? null : { ...(ofPolicy?.http ?? GET), path: spec.path, ...site };
  return withTimes({ ...(ofPolicy ?? CONNECT), http }, runsInside(spec) ? {} : spec);
}

function withTimes<T extends HealthMonitor>(monitor: T, spec: HealthMap): T {
  const { interval_s = monitor.everyS, timeout_s = monitor.timeoutS, retries = monitor.fall } = spec;
  return { ...monitor, everyS: interval_s, timeoutS: timeout_s, fall: retries };
}

const hasMixedChecks = ({ desiredState }: ScalingGroup): boolean =>
  desiredState?.rollout?.hasMixedChecks === true;

/** Returns the result of a standalone instance's present check: null if it has no check, undefined before a result. */
export function standaloneHealthOf(
  instance: Instance,
  report: InstanceReport | null | undefined,
): InstanceHealth | null | undefined {
  const check = standaloneCheckOf(instance);
  return check && (report?.health?.check === check.id ? report.health : undefined);
}
