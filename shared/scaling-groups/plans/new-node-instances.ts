import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import type { NodePlacement } from "#shared/registry/reducers/scaling-group-updates.ts";
import type { EffectivePolicies } from "#shared/scaling-groups/effective-policies.ts";
import { colocationNodes } from "#shared/scaling-groups/colocation.ts";
import { placeNodes, type PlacedNodes } from "#shared/scaling-groups/node-placement.ts";
import type { RegionAndZone } from "#shared/scaling-groups/regions.ts";
import { templateOf, zoneOfProfile } from "#shared/scaling-groups/profile-instance-template.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { NodeTemplate } from "#shared/registry/records/instance-template.ts";

/** Placeholder instance template for group nodes that no host can run. It is never started. */
const PLACEHOLDER_TEMPLATE: NodeTemplate = {
  kind: "fake",
  system: "none",
  memory: { min: 0, max: 0 },
  vcpus: 1,
  params: {},
  disks: [],
  disk_template: "diskless",
};

interface Growth {
  readonly template: NodeTemplate;
  readonly nodes: readonly PlacedNodes[];
}

interface PlacementContext {
  /** The nodes that stay in the scaling group, which placement takes into account. */
  readonly nodes: readonly GroupNode[];
  readonly policies: Pick<EffectivePolicies, "regions" | "zones" | "affinity">;
  /** The nodes' previous region and zone. Omitted for new nodes. */
  readonly spot?: RegionAndZone;
  /** The only host to consider. */
  readonly host?: MemberId;
  /** The profile's template, if the caller has resolved it already. That reads every host's report. */
  readonly template?: NodeTemplate | string;
}

/** Placement context for nodes that are not, or not yet, in a cluster. */
export const STANDALONE_PLACEMENT: PlacementContext = {
  nodes: [],
  policies: { regions: null, zones: null, affinity: null },
};

/** Plans instances of a profile for `count` nodes. Returns an error message if the policies cannot be satisfied. */
export function planNewInstances(
  view: ClusterView,
  profile: Profile,
  count: number,
  { nodes, policies, spot, host, template = templateOf(view, profile) }: PlacementContext,
): Growth | string {
  const colocateWith = colocationNodes(view.registry, profile);
  if (typeof colocateWith === "string") return unplaceable(count, colocateWith);
  if (typeof template === "string") return unplaceable(count, template);
  const desired = { region: spot?.region ?? null, zone: spot?.zone ?? zoneOfProfile(profile) };
  const found =
    count === 0
      ? []
      : placeNodes(view, template, count, { nodes, policies, spot: desired, colocateWith, host });
  return typeof found === "string" ? found : { template, nodes: found };
}

/** Plans replacement instances for nodes of one region and zone: there if capacity allows, otherwise anywhere. */
export function planReplacementInstances(
  view: ClusterView,
  profile: Profile,
  nodes: readonly GroupNode[],
): Growth | string {
  const [spot] = nodes;
  const siblings = spot?.cluster ? nodesOfCluster(view.registry, spot.cluster) : [];
  const anywhere = { ...STANDALONE_PLACEMENT, nodes: siblings.filter((node) => !nodes.includes(node)) };
  const near = planNewInstances(view, profile, nodes.length, { ...anywhere, ...(spot && { spot }) });
  const hasCapacity = typeof near !== "string" && near.nodes.every(({ place }) => place.host !== null);
  return hasCapacity ? near : planNewInstances(view, profile, nodes.length, anywhere);
}

function unplaceable(count: number, failure: string): Growth {
  const place: NodePlacement = { host: null, failure };
  return {
    template: PLACEHOLDER_TEMPLATE,
    nodes: count === 0 ? [] : [{ count, region: null, zone: null, place }],
  };
}

/**
 * Returns the command that adds the planned nodes to the cluster. Options: `action` if another action holds the
 * cluster, `profile` to override the cluster's, and `id` to set a single node's ID.
 */
export function growCommand(
  { id, nextIndex }: Pick<ScalingGroup, "id" | "nextIndex">,
  { template, nodes }: Growth,
  { id: node, ...own }: { readonly action?: string; readonly profile?: string; readonly id?: string } = {},
): readonly Command[] {
  if (nodes.length === 0) return [];
  const only = node === undefined ? own : { ...own, node };
  return [{ type: "elasticcluster.grow", id, next_index: nextIndex, template, nodes: [...nodes], ...only }];
}

type Placement = readonly [node: string, { readonly template: NodeTemplate; readonly place: NodePlacement }];

export function assignPlacements(
  { template, nodes: planned }: Growth,
  nodes: readonly GroupNode[],
): readonly Placement[] {
  const places = planned.flatMap(({ count, place }) => Array.from({ length: count }, () => place));
  return places.map((place, index) => [nodes[index]?.id ?? "", { template, place }]);
}

/** Places those of the nodes whose current hosts can take their new instances beside the old ones. */
export function planInPlace(
  view: ClusterView,
  profile: Profile,
  nodes: readonly GroupNode[],
): readonly Placement[] {
  const byHost = Map.groupBy(nodes, ({ instance }) => view.registry.instances.get(instance)?.host ?? null);
  const template = templateOf(view, profile);
  return [...byHost].flatMap(([host, group]) => {
    const growth =
      host === null
        ? ""
        : planNewInstances(view, profile, group.length, { ...STANDALONE_PLACEMENT, host, template });
    return typeof growth === "string"
      ? []
      : assignPlacements(growth, group).filter(([, { place }]) => place.host !== null);
  });
}
