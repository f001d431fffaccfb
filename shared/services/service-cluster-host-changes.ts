import { SERVICE_CLUSTERS_PER_COMMAND_MAX, SERVICE_CLUSTERS_MAX } from "#shared/registry/limits.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { hasOperatorSettings } from "#shared/registry/queries/service-clusters.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { serviceClusterKey } from "./schedulable.ts";
import type { ServiceFacts } from "./host-services.ts";

type Clusters = CommandOf<"servicecluster.report">["clusters"];

/**
 * Returns the service clusters whose hosts changed, up to one command's limit. A host with no service report keeps its
 * memberships, since it may have just restarted or not been seen yet.
 */
export function changedServiceClusters(state: Readonly<RegistryState>, facts: ServiceFacts): Clusters {
  const found = new Map<string, { readonly name: string; readonly binary: string; hosts: number[] }>();
  const entryFor = (name: string, binary: string): { hosts: number[] } => {
    const key = serviceClusterKey({ cluster: name, binary });
    const known = found.get(key) ?? { name, binary, hosts: [] };
    found.set(key, known);
    return known;
  };
  const known = [...state.serviceClusters.values()].toSorted((a, b) => a.id - b.id);
  const held = Map.groupBy(
    known.flatMap((cluster) => cluster.hosts.map((uid) => ({ uid, cluster }))),
    ({ uid }) => uid,
  );
  for (const { name, binary } of known) entryFor(name, binary);
  for (const { peer, uid } of membersByUid(state)) {
    const services = facts.view(peer).report?.services;
    const memberships = services?.flatMap(({ cluster, binary }) =>
      cluster === null ? [] : [{ name: cluster, binary }],
    );
    for (const { name, binary } of memberships ?? (held.get(uid) ?? []).map(({ cluster }) => cluster)) {
      const { hosts } = entryFor(name, binary);
      if (hosts.at(-1) !== uid) hosts.push(uid);
    }
  }
  const before = new Map(
    known.map((cluster) => [serviceClusterKey({ cluster: cluster.name, binary: cluster.binary }), cluster]),
  );
  let remainingSlots = SERVICE_CLUSTERS_MAX - known.length;
  const changed = [...found].filter(([key, { hosts }]) => {
    const cluster = before.get(key);
    if (cluster === undefined) return (remainingSlots -= 1) >= 0;
    // An empty service cluster can be removed once the operator has reset its flags.
    return hosts.join() !== cluster.hosts.join() || (hosts.length === 0 && !hasOperatorSettings(cluster));
  });
  return changed.slice(0, SERVICE_CLUSTERS_PER_COMMAND_MAX).map(([, cluster]) => cluster);
}
