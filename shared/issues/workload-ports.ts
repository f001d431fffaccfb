import { parseAddress } from "#shared/databases/discovery/advertised-sets.ts";
import { balancerOf } from "#shared/scaling-groups/health-check.ts";
import { hasKnownPort, routesTo } from "#shared/scaling-groups/address-balancers.ts";
import { backendsOf } from "#shared/scaling-groups/balancer-backends.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { addressOfGroup, standaloneNamed } from "#shared/registry/queries/addresses.ts";
import { appliedConfiguration, indexOfVersion } from "#shared/registry/queries/database-config.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { PortProbe } from "./doctor-checks.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";

const PORTS_PER_KIND_MAX = 4;

type Target = Omit<PortProbe, "error">;

/** Returns a sample of a host's replica and instance ports, among those to which other hosts must connect. */
export function workloadPortsOf(view: ClusterView, member: Member): readonly Target[] {
  return [
    sample("replica", replicaPortsOf(view, member)),
    sample("instance", backendsOn(view, member)),
  ].flat();
}

function replicaPortsOf({ registry }: ClusterView, { engines = [] }: Member) {
  const applied = appliedConfiguration(registry);
  if (applied === null) return [];
  const { nodes, setOfNode } = indexOfVersion(applied);
  return engines.flatMap(({ uuid }) => {
    const isEnabled = setOfNode.get(uuid)?.nodes.some((one) => one.uuid === uuid && !one.off) === true;
    const address = isEnabled ? parseAddress(nodes.get(uuid)?.uri ?? "") : null;
    const port = Number(address?.port);
    return address !== null && port > 0 && port <= 65_535 ? { host: address.host, port } : [];
  });
}

function backendsOn(view: ClusterView, { addr }: Member) {
  const { registry } = view;
  const ofGroups = [...registry.scalingGroups.values()]
    .filter((group) => balancerOf(registry, group) !== null || addressOfGroup(registry, group) !== undefined)
    .filter((group) => !isReconciled(group) || hasKnownPort(view, { group }))
    .flatMap((group) => backendsOf(view, group));
  const served = new Set([
    ...[...registry.addresses.keys()].flatMap((name) => standaloneNamed(registry, name) ?? []),
    ...sitesOf(registry).flatMap(({ target }) => ("instance" in target ? target.instance : [])),
  ]);
  const standalone = [...served]
    .filter((instance) => hasKnownPort(view, { instance }))
    .flatMap((instance) => routesTo(view, instance).backends);
  return [...ofGroups, ...standalone].flatMap(({ address, port }) =>
    address === addr ? { host: addr, port } : [],
  );
}

/** Takes the lowest and the highest ports, which a rule for too small a range would miss. */
function sample(what: string, all: readonly Omit<Target, "what">[]): readonly Target[] {
  const sorted = all.toSorted((a, b) => a.port - b.port);
  const surplus = Math.max(0, sorted.length - PORTS_PER_KIND_MAX);
  return sorted.toSpliced(PORTS_PER_KIND_MAX / 2, surplus).map(({ host, port }) => ({ what, host, port }));
}
