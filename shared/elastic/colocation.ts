import { nodesOfCluster } from "#shared/registry/queries/elastic-clusters.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { Profile } from "#shared/registry/records/elastic-profile-and-policy.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { textOf } from "./spec-property-resolver.ts";

type State = Pick<RegistryState, "elasticNodes" | "elasticClusters" | "profiles">;

/** The node or cluster that a container profile names as its host. */
interface ColocationTarget {
  readonly what: "node" | "cluster";
  /** ID or name of the elastic node or cluster to colocate with. */
  readonly identity: string;
}

function targetOf({ type, spec }: Pick<Profile, "type" | "spec">): ColocationTarget | null {
  if (!type.startsWith("container.")) return null;
  const properties = (spec["properties"] ?? {}) as Readonly<Record<string, unknown>>;
  const [node, cluster] = [textOf(properties["host_node"]), textOf(properties["host_cluster"])];
  if (node !== "") return { what: "node", identity: node };
  return cluster === "" ? null : { what: "cluster", identity: cluster };
}

function idOf({ elasticNodes, elasticClusters }: State, { what, identity }: ColocationTarget): string | null {
  const all = what === "node" ? elasticNodes : elasticClusters;
  const id = identity.toLowerCase();
  if (all.has(id)) return id;
  // If several elastic nodes or clusters share the name, pick the lowest ID so that all agents agree.
  const matchingIds = [...all.values()].filter(({ name }) => name === identity).map((one) => one.id);
  return matchingIds.toSorted()[0] ?? null;
}

/**
 * Returns the nodes whose hosts a profile's nodes must run on, null if unconstrained, or an error message if the target
 * does not exist.
 */
export function colocationNodes(
  state: State,
  profile: Pick<Profile, "type" | "spec">,
): readonly ElasticNode[] | string | null {
  const target = targetOf(profile);
  if (target === null) return null;
  const id = idOf(state, target);
  if (id === null) return `The host_${target.what} '${target.identity}' could not be found.`;
  const node = state.elasticNodes.get(id);
  return target.what === "node" && node !== undefined ? [node] : nodesOfCluster(state, id);
}

export function profilesColocatedWith(
  state: State,
  what: ColocationTarget["what"],
  id: string,
): readonly string[] {
  return [...state.profiles.values()]
    .filter((profile) => {
      const target = targetOf(profile);
      return target?.what === what && idOf(state, target) === id;
    })
    .map((profile) => profile.id);
}
