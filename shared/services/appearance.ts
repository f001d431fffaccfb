import { SERVICE_CLUSTERS_AT_ONCE_MAX, SERVICE_CLUSTERS_MAX } from "#shared/registry/limits.ts";
import type { CommandOf } from "#shared/registry/commands.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { isMarked } from "#shared/registry/queries/service-clusters.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { keyOf } from "./in-use.ts";
import type { ServiceFacts } from "./services.ts";

type Clusters = CommandOf<"servicecluster.report">["clusters"];

/**
 * Returns the service clusters whose hosts changed, up to one command's limit. A host with no service report keeps its
 * memberships, since it may have just restarted or not been seen yet.
 */
export function appearances(state: Readonly<RegistryState>, facts: ServiceFacts): Clusters {
  const found = new Map<string, { readonly name: string; readonly binary: string; hosts: number[] }>();
  const at = (name: string, binary: string): { hosts: number[] } => {
    const key = keyOf({ cluster: name, binary });
    const known = found.get(key) ?? { name, binary, hosts: [] };
    found.set(key, known);
    return known;
  };
  const known = [...state.serviceClusters.values()].toSorted((a, b) => a.id - b.id);
  const held = Map.groupBy(
    known.flatMap((cluster) => cluster.hosts.map((uid) => ({ uid, cluster }))),
    ({ uid }) => uid,
  );
  for (const { name, binary } of known) at(name, binary);
  for (const { peer, uid } of membersByUid(state)) {
    const services = facts.view(peer).report?.services;
    const places = services?.flatMap(({ cluster, binary }) =>
      cluster === null ? [] : [{ name: cluster, binary }],
    );
    for (const { name, binary } of places ?? (held.get(uid) ?? []).map(({ cluster }) => cluster)) {
      const { hosts } = at(name, binary);
      if (hosts.at(-1) !== uid) hosts.push(uid);
    }
  }
  const before = new Map(
    known.map((cluster) => [keyOf({ cluster: cluster.name, binary: cluster.binary }), cluster]),
  );
  let room = SERVICE_CLUSTERS_MAX - known.length;
  const changed = [...found].filter(([key, { hosts }]) => {
    const cluster = before.get(key);
    if (cluster === undefined) return (room -= 1) >= 0;
    // An empty service cluster can be removed once the operator has reset its flags.
    return hosts.join() !== cluster.hosts.join() || (hosts.length === 0 && !isMarked(cluster));
  });
  return changed.slice(0, SERVICE_CLUSTERS_AT_ONCE_MAX).map(([, cluster]) => cluster);
}
