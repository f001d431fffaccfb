import type { MemberId } from "#shared/lib/ids.ts";
import { parseMeshAddress } from "#shared/lib/mesh-address.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { failsafeGrantorsOf } from "./failsafe-lease.ts";
import type { Delegation, WatchedNode } from "./failsafe-renewer.ts";
import { wasPromoted } from "./step-primary.ts";
import type { Observation, State } from "./step-types.ts";

const ADDRESSES_MAX = 4;

/** By a tenure's list of announced replicas, which is replaced whenever it changes. */
const GRANTORS = new WeakMap<
  object,
  { readonly version: number; readonly grantors: readonly WatchedNode[] | undefined }
>();

/** Returns what the host's watchdog must do for a database, or null if nothing. See failsafe-renewer.ts. */
export function delegationOf(
  observation: Pick<Observation, "registry" | "role" | "assignment" | "local">,
  { tenure, demotion }: Readonly<State>,
): Delegation | null {
  const { registry, role, assignment, local } = observation;
  if (assignment === null) return null;
  const { replicaset } = assignment;
  // The registry may be behind after a restart, but the record of a promotion is on disk.
  const promoted = local.promoted?.replicaset === replicaset ? local.promoted.term : 0;
  const replica = { replicaset, term: Math.max(registry.masters.get(replicaset)?.term ?? 0, promoted) };
  const isPrimary =
    role.type === "holds" && role.replicaset === replicaset && wasPromoted(observation, role) && !demotion;
  if (!isPrimary || tenure === null) return { ...replica, primary: null };
  const grantors = watchedGrantorsOf(registry, { replicaset, node: local.uuid, announced: tenure.announced });
  return { ...replica, primary: grantors ? { term: role.term, untilMs: tenure.untilMs, grantors } : null };
}

/** Cached, because a primary takes several steps a second, and finding the hosts reads every member. */
function watchedGrantorsOf(
  registry: Readonly<RegistryState>,
  primary: { readonly replicaset: string; readonly node: string; readonly announced: readonly string[] },
): readonly WatchedNode[] | undefined {
  const { members, masters, configVersions } = registry.topicVersions;
  const version = Math.max(members, masters, configVersions);
  const known = GRANTORS.get(primary.announced);
  if (known?.version === version) return known.grantors;
  const grantors = failsafeGrantorsOf(registry, primary)?.map(({ node, peer }) =>
    watchedNodeOf(registry, node, peer),
  );
  GRANTORS.set(primary.announced, { version, grantors });
  return grantors;
}

/** A host's watchdog uses the addresses of the mesh, with UDP. */
export function watchedNodeOf(
  { members }: Readonly<RegistryState>,
  node: string,
  peer: MemberId,
): WatchedNode {
  const addresses = members.get(peer)?.mesh_addrs.flatMap((text) => parseMeshAddress(text) ?? []) ?? [];
  return { node, addresses: addresses.slice(0, ADDRESSES_MAX) };
}

/**
 * Whether a quorum would replace a primary whose agent is down with this replica. It waits for an agent that has
 * announced its restart.
 */
export function mayReplacePrimary(registry: Readonly<RegistryState>, node: string): boolean {
  const { synced, isRestarting } = registry.masters.get(appliedSetOf(registry, node)?.uuid ?? "") ?? {};
  const isInSync = synced?.includes(node) !== false;
  return isInSync && isRestarting !== true && registry.cluster?.settings.automaticFailover !== false;
}
