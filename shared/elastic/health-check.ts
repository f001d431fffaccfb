import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { sampleNameOf } from "#shared/model/https.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { BalancerSettings, HealthMonitor } from "./balancer-policy-settings.ts";
import { effectivePolicies, isBalanced } from "./effective-policies.ts";

// Which health check applies to a scaling group's instances. Their hosts run it, and so do its load balancers.

type State = Pick<RegistryState, "policies" | "elasticClusters" | "addresses">;

/** With these values, a hung instance counts as failing after about 20 s, and one that refuses connections after 6 s. */
const CONNECT: HealthMonitor = { everyS: 2, timeoutS: 5, fall: 3, isTls: false, http: null };
const GET = { method: "GET", codes: "200-399" };

export interface HealthCheck extends HealthMonitor {
  /** Differs between checks that ask something else of an instance. */
  readonly id: number;
  /** Whether an instance that has started is failed when it stops passing. */
  readonly isContinuous: boolean;
}

/** Returns a node's health check, or null if it is healthy whenever it runs. */
export function healthCheckOf(
  state: State,
  node: Pick<ElasticNode, "cluster" | "profile">,
): HealthCheck | null {
  const cluster = state.elasticClusters.get(node.cluster ?? "");
  if (cluster === undefined) return null;
  const { balancing } = effectivePolicies(state, cluster);
  const monitor = monitorOf(cluster, balancing);
  // An outdated instance may not have the new release's health path.
  const isOutdated = hasMixedChecks(cluster) && node.profile !== cluster.profile;
  if (!isBalanced(state, cluster) && (monitor === null || isOutdated)) return null;
  const { http, isTls, ...timing } = monitor === null || isOutdated ? CONNECT : monitor;
  // Agents of 0.5.0 compute the same ID, and know no site.
  const id = fnv1a52(canonicalJson([http && pickFields(http, ["method", "path", "codes"]), isTls]));
  return { ...timing, http, isTls, id, isContinuous: isReconciled(cluster) && monitor !== null };
}

/** Returns a cluster's load balancer with its health check, or null if it has none. */
export function balancerOf(state: Pick<State, "policies">, cluster: ElasticCluster): BalancerSettings | null {
  const { balancing } = effectivePolicies(state, cluster);
  return balancing && { ...balancing, monitor: balancerMonitorOf(cluster, balancing) };
}

/** All backends share one check, so it only connects while releases have different ones. */
export function balancerMonitorOf(
  cluster: ElasticCluster,
  balancing: BalancerSettings | null,
): HealthMonitor | null {
  const monitor = monitorOf(cluster, balancing);
  return monitor && hasMixedChecks(cluster) ? { ...monitor, http: null } : monitor;
}

function monitorOf(
  { desiredState }: ElasticCluster,
  balancing: BalancerSettings | null,
): HealthMonitor | null {
  const [path, monitor] = [desiredState?.health ?? null, balancing?.monitor ?? null];
  const http = path === null ? monitor?.http : { ...(monitor?.http ?? GET), path };
  const site = desiredState?.https && { site: sampleNameOf(desiredState.https) };
  return http ? { ...(monitor ?? CONNECT), http: { ...http, ...site } } : monitor;
}

const hasMixedChecks = ({ desiredState }: ElasticCluster): boolean =>
  desiredState?.rollout?.hasMixedChecks === true;
