import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { AddressTarget } from "#shared/registry/queries/addresses.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { backendsOf, type Backend } from "./balancer-backends.ts";
import type { BalancerSettings } from "./balancer-policy-settings.ts";
import { effectivePolicies } from "./effective-policies.ts";
import { balancerMonitorOf } from "./health-check.ts";

// The load balancer behind `{ address: NAME }`. A host runs it for its own instances, and for a group's `https`.

/** Nearly the longest timeout that HAProxy accepts. TCP keepalives find the connections whose peer is gone. */
const IDLE_MS = 24 * 86_400_000;

export interface Routes {
  readonly backends: readonly Backend[];
  /** A host about whose backends nothing is known now. A running load balancer keeps those that it has there. */
  readonly unheard?: string;
}

export function addressBalancerOf(
  view: ClusterView,
  port: number,
  target: AddressTarget | null,
): Routes & { readonly balancing: BalancerSettings } {
  const plain: BalancerSettings = {
    port,
    address: null,
    connectionsMax: -1,
    clientMs: IDLE_MS,
    nodeMs: IDLE_MS,
    isHttp: false,
    method: "roundrobin",
    cookie: null,
    monitor: null,
    startS: 0,
    zone: null,
  };
  if (target === null) return { balancing: plain, backends: [] };
  if ("instance" in target) return { balancing: plain, ...routesTo(view, target.instance) };
  const { group } = target;
  const { health, https } = group.desiredState;
  const { balancing } = effectivePolicies(view.registry, group);
  // Balancing requests lets an instance leave although a client keeps its connection open.
  const isHttp = https !== undefined || (balancing?.isHttp ?? health !== null);
  const monitor = balancerMonitorOf(group, balancing);
  return { balancing: { ...plain, isHttp, monitor }, backends: backendsOf(view, group) };
}

/** Only its host's report has a standalone instance's port. The instance keeps running while that agent is down. */
export function routesTo({ registry, membership }: ClusterView, instance: Instance): Routes {
  const member = registry.members.get(assignedHostOf(instance) ?? "");
  if (member === undefined) return { backends: [] };
  const reports = membership.view(member.peer).report?.instances?.instances;
  const { state = "starting", port } = reports?.find(({ uuid }) => uuid === instance.uuid) ?? {};
  if (state === "starting") return { backends: [], unheard: member.addr };
  return { backends: state === "up" && port !== undefined ? [{ address: member.addr, port }] : [] };
}
