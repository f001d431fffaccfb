import type { Scene } from "#shared/instances/scene.ts";
import type { Command } from "#shared/registry/commands.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { ElasticNode, NodeTemplate } from "#shared/registry/records/elastic-node.ts";
import type { Profile } from "#shared/registry/records/profile.ts";
import type { Place } from "#shared/registry/reducers/elastic-work.ts";
import type { Acting } from "#shared/elastic/acting.ts";
import { nodesBeside } from "#shared/elastic/beside.ts";
import { placed, type PlacedNodes } from "#shared/elastic/places.ts";
import type { Spot } from "#shared/elastic/regions.ts";
import { templateOf, zoneOfProfile } from "#shared/elastic/template.ts";

/** Template for nodes that no host can run. It is never started. */
const NOTHING: NodeTemplate = {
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

interface Among {
  /** The cluster's remaining nodes. */
  readonly nodes: readonly ElasticNode[];
  readonly policies: Pick<Acting, "regions" | "zones" | "affinity">;
  /** The nodes' previous region and zone. Omitted for new nodes. */
  readonly spot?: Spot;
}

/** Placement context for nodes that are not, or not yet, in a cluster. */
export const ALONE: Among = { nodes: [], policies: { regions: null, zones: null, affinity: null } };

/** Plans instances of a profile for `count` nodes. Returns an error message if the policies cannot be satisfied. */
export function growthOf(
  scene: Scene,
  profile: Profile,
  count: number,
  { nodes, policies, spot }: Among,
): Growth | string {
  const beside = nodesBeside(scene.registry, profile);
  if (typeof beside === "string") return nowhere(count, beside);
  const template = templateOf(scene, profile);
  if (typeof template === "string") return nowhere(count, template);
  const wanted = { region: spot?.region ?? null, zone: spot?.zone ?? zoneOfProfile(profile) };
  const found = count === 0 ? [] : placed(scene, template, count, { nodes, policies, spot: wanted, beside });
  return typeof found === "string" ? found : { template, nodes: found };
}

/** Plans replacement instances for nodes of one region and zone: there if capacity allows, otherwise anywhere. */
export function regrowthOf(scene: Scene, profile: Profile, nodes: readonly ElasticNode[]): Growth | string {
  const [spot] = nodes;
  const near = growthOf(scene, profile, nodes.length, spot === undefined ? ALONE : { ...ALONE, spot });
  const hasRoom = typeof near !== "string" && near.nodes.every(({ place }) => place.host !== null);
  return hasRoom ? near : growthOf(scene, profile, nodes.length, ALONE);
}

function nowhere(count: number, failure: string): Growth {
  const place: Place = { host: null, failure };
  return { template: NOTHING, nodes: count === 0 ? [] : [{ count, region: null, zone: null, place }] };
}

/**
 * Returns the command that adds the planned nodes to the cluster. Options: `action` if another action holds the
 * cluster, `profile` to override the cluster's, and `id` to set a single node's ID.
 */
export function growCommand(
  { id, nextIndex }: Pick<ElasticCluster, "id" | "nextIndex">,
  { template, nodes }: Growth,
  { id: node, ...own }: { readonly action?: string; readonly profile?: string; readonly id?: string } = {},
): readonly Command[] {
  if (nodes.length === 0) return [];
  const only = node === undefined ? own : { ...own, node };
  return [{ type: "elasticcluster.grow", id, next_index: nextIndex, template, nodes: [...nodes], ...only }];
}

/** Assigns these node IDs to the planned placements, in order. */
export function placesOf({ nodes }: Growth, ids: readonly string[]): { ids: string[]; place: Place }[] {
  let from = 0;
  return nodes.map(({ count, place }) => {
    const some = ids.slice(from, from + count);
    from += count;
    return { ids: some, place };
  });
}
