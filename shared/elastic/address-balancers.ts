import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { fixedAddressOf, resolveNic } from "#shared/instances/nics.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { canonicalAddress } from "#shared/lib/ip-address.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import type { AddressTarget } from "#shared/registry/queries/addresses.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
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

/**
 * Returns the IP addresses from which an address's users connect to this host, or null if one of its own is a guest on a
 * bridge that obtains its own. A user on another host is a VM, which keeps its first host's address when it migrates.
 * `source` is the address from which this host connects to itself.
 */
export function addressClientsOf(
  registry: ClusterView["registry"],
  self: Member,
  { users, source }: { readonly users: readonly Instance[]; readonly source: string },
): readonly string[] | null {
  const clients = new Set([self.addr, source]);
  for (const user of users) {
    const host = registry.members.get(assignedHostOf(user) ?? "") ?? self;
    const nics = INSTANCE_KINDS[user.kind].isGuest
      ? user.nics.map((nic) => resolveNic(registry, host, nic))
      : [];
    const bridged = nics.filter(({ link }) => link !== "");
    if (host === self && bridged.some((nic) => fixedAddressOf(nic, bridged) === null)) return null;
    for (const address of [host.addr, ...bridged.flatMap(({ ip }) => ip ?? [])]) clients.add(address);
  }
  return [...clients].flatMap((text) => canonicalAddress(text) ?? []).toSorted(byText);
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
