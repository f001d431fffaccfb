import { allocate, type Guest, type Wishes } from "#shared/instances/allocation.ts";
import type { Scene } from "#shared/instances/scene.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { canonicalJson } from "#shared/lib/order.ts";
import { placeOf } from "#shared/registry/queries/instances.ts";
import type { ElasticNode, NodeTemplate } from "#shared/registry/records/elastic-node.ts";
import type { Place } from "#shared/registry/reducers/elastic-work.ts";
import type { Acting } from "./acting.ts";
import { distributedAmong } from "./distribution.ts";
import { isIn, zonesIn, type Spot } from "./regions.ts";

/** A group of nodes with the same placement. */
export interface PlacedNodes extends Spot {
  readonly count: number;
  readonly place: Place;
}

interface Options {
  /** The cluster's remaining nodes. */
  readonly nodes: readonly ElasticNode[];
  readonly policies: Pick<Acting, "regions" | "zones" | "affinity">;
  /** The region and zone to use unless a policy chooses one. */
  readonly spot: Spot;
  /** Nodes whose hosts the profile requires, or null for any host. */
  readonly beside: readonly ElasticNode[] | null;
}

/**
 * Chooses hosts for `count` new nodes under the cluster's policies. Returns an error message if these cannot be
 * satisfied.
 */
export function placed(
  scene: Scene,
  template: NodeTemplate,
  count: number,
  { nodes, policies, spot, beside }: Options,
): readonly PlacedNodes[] | string {
  const { affinity } = policies;
  const plan = partsOf(scene, count, { nodes, policies });
  if (plan === null) return "There is no feasible plan to handle all nodes.";
  const taken = hostsOf(scene, nodes);
  const all = new Map<string, PlacedNodes>();
  for (const { region, zone, count: some } of plan) {
    const wanted = { region: region ?? spot.region, zone: zone ?? affinity?.zone ?? spot.zone };
    const among = hostsIn(scene, wanted, beside);
    for (const place of placesFor(scene, template, some, { affinity, among, taken })) {
      const key = canonicalJson({ region, zone, place });
      all.set(key, { region, zone, place, count: (all.get(key)?.count ?? 0) + 1 });
    }
  }
  return [...all.values()];
}

/** Returns the number of new nodes per region and zone, or null if they do not all fit. */
function partsOf(
  { registry }: Scene,
  count: number,
  { nodes, policies: { regions, zones } }: Pick<Options, "nodes" | "policies">,
): readonly (Spot & { readonly count: number })[] | null {
  const byRegion = distributedAmong(
    regions,
    nodes.map(({ region }) => region),
    count,
  );
  const parts: (Spot & { readonly count: number })[] = [];
  for (const [region, some] of byRegion ?? []) {
    const there = zonesIn(registry, region);
    const byZone = distributedAmong(
      zones?.filter(({ name }) => region === null || there.has(name)) ?? null,
      nodes.map(({ zone }) => zone),
      some,
    );
    if (byZone === null) return null;
    parts.push(...[...byZone].map(([zone, few]) => ({ region, zone, count: few })));
  }
  return byRegion === null ? null : parts;
}

function placesFor(
  scene: Scene,
  template: NodeTemplate,
  count: number,
  {
    affinity,
    among,
    taken,
  }: Pick<Acting, "affinity"> & { readonly among: Wishes; readonly taken: MemberId[] },
): readonly Place[] {
  const guests = Array.from({ length: count }, (_, i) => guestOf(template, i));
  if (affinity?.rule === "anti-affinity") {
    return guests.map((guest) => {
      const [found] = allocate(scene, [guest], { ...among, without: new Set(taken) });
      if (found?.host) taken.push(found.host.peer);
      return toPlace(found);
    });
  }
  if (affinity?.rule === "affinity" || affinity?.rule === "soft-affinity") {
    const first = taken[0] ?? allocate(scene, guests.slice(0, 1), among)[0]?.host?.peer;
    const together = allocate(
      scene,
      guests,
      first === undefined ? among : { ...among, among: new Set([first]) },
    );
    if (affinity.rule === "affinity" || together.every(({ host }) => host !== null))
      return together.map(toPlace);
  }
  return allocate(scene, guests, { ...among, apartFrom: taken }).map((found) => {
    if (found.host !== null) taken.push(found.host.peer);
    return toPlace(found);
  });
}

function toPlace(found: ReturnType<typeof allocate>[number] | undefined): Place {
  if (found === undefined) return { host: null, failure: "No valid host was found." };
  if (found.host === null)
    return { host: null, failure: `No valid host was found. ${found.reasons.join("; ")}`.slice(0, 1024) };
  return { host: found.host.peer, memory_room: found.memoryRoom };
}

/** Restricts allocation to hosts in the region and zone and, if given, to the hosts of the colocation nodes. */
function hostsIn(scene: Scene, spot: Spot, beside: Options["beside"]): Wishes {
  const { registry } = scene;
  // The instance policy is meant for Ganeti-style instances with disks and NICs, so it is ignored.
  const any = { ignorePolicy: true };
  if (spot.region === null && spot.zone === null && beside === null) return any;
  const inside = [...registry.members.values()].filter((member) => isIn(registry, member, spot));
  const own = beside === null ? null : new Set(hostsOf(scene, beside));
  const peers = inside.map(({ peer }) => peer).filter((peer) => own === null || own.has(peer));
  return { ...any, among: new Set(peers) };
}

function hostsOf({ registry }: Scene, nodes: readonly ElasticNode[]): MemberId[] {
  return nodes.flatMap(({ instance }) => {
    const known = registry.instances.get(instance);
    return known === undefined ? [] : (placeOf(known) ?? []);
  });
}

function guestOf({ disk_template, disks, params: _params, ...own }: NodeTemplate, i: number): Guest {
  const name = `node ${i + 1}`;
  return {
    ...own,
    uuid: name,
    name,
    spindles: disks.length,
    disks: disks.map((size, at) => ({ uuid: `${name} ${at}`, name: null, size })),
    nics: [],
    wanted: "up",
    diskTemplate: disk_template,
  };
}
