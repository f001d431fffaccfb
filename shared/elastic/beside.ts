import { nodesOfCluster } from "#shared/registry/queries/elastic.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { Profile } from "#shared/registry/records/profile.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { textOf } from "./fields.ts";

type State = Pick<RegistryState, "elasticNodes" | "elasticClusters" | "profiles">;

/** The node or cluster that a container profile names as its host. */
interface Named {
  readonly what: "node" | "cluster";
  /** An ID or a name. */
  readonly identity: string;
}

function namedBy({ type, spec }: Pick<Profile, "type" | "spec">): Named | null {
  if (!type.startsWith("container.")) return null;
  const said = (spec["properties"] ?? {}) as Readonly<Record<string, unknown>>;
  const [node, cluster] = [textOf(said["host_node"]), textOf(said["host_cluster"])];
  if (node !== "") return { what: "node", identity: node };
  return cluster === "" ? null : { what: "cluster", identity: cluster };
}

function idOf({ elasticNodes, elasticClusters }: State, { what, identity }: Named): string | null {
  const all = what === "node" ? elasticNodes : elasticClusters;
  const id = identity.toLowerCase();
  if (all.has(id)) return id;
  // If several share the name, pick the lowest ID so that all agents agree.
  const called = [...all.values()].filter(({ name }) => name === identity).map((one) => one.id);
  return called.toSorted()[0] ?? null;
}

/**
 * Returns the nodes whose hosts a profile's nodes must run on, null if unconstrained, or an error message if the target
 * does not exist.
 */
export function nodesBeside(
  state: State,
  profile: Pick<Profile, "type" | "spec">,
): readonly ElasticNode[] | string | null {
  const named = namedBy(profile);
  if (named === null) return null;
  const id = idOf(state, named);
  if (id === null) return `The host_${named.what} '${named.identity}' could not be found.`;
  const node = state.elasticNodes.get(id);
  return named.what === "node" && node !== undefined ? [node] : nodesOfCluster(state, id);
}

/** Returns the IDs of the profiles that name this node or cluster as their host. */
export function profilesBeside(state: State, what: Named["what"], id: string): readonly string[] {
  return [...state.profiles.values()]
    .filter((profile) => {
      const named = namedBy(profile);
      return named?.what === what && idOf(state, named) === id;
    })
    .map((profile) => profile.id);
}
