import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { textOf } from "./spec-property-resolver.ts";

type State = Pick<RegistryState, "groupNodes" | "scalingGroups" | "profiles">;

/** The node or cluster that a container profile names as its host. */
interface ColocationTarget {
  readonly what: "node" | "cluster";
  /** ID or name of the group node or cluster to colocate with. */
  readonly identity: string;
}

function targetOf({ type, spec }: Pick<Profile, "type" | "spec">): ColocationTarget | null {
  if (!type.startsWith("container.")) return null;
  const properties = (spec["properties"] ?? {}) as Readonly<Record<string, unknown>>;
  const [node, cluster] = [textOf(properties["host_node"]), textOf(properties["host_cluster"])];
  if (node !== "") return { what: "node", identity: node };
  return cluster === "" ? null : { what: "cluster", identity: cluster };
}

function idOf({ groupNodes, scalingGroups }: State, { what, identity }: ColocationTarget): string | null {
  const all = what === "node" ? groupNodes : scalingGroups;
  const id = identity.toLowerCase();
  if (all.has(id)) return id;
  // If several group nodes or clusters share the name, pick the lowest ID so that all agents agree.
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
): readonly GroupNode[] | string | null {
  const target = targetOf(profile);
  if (target === null) return null;
  const id = idOf(state, target);
  if (id === null) return `The host_${target.what} '${target.identity}' could not be found.`;
  const node = state.groupNodes.get(id);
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
