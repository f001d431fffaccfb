import { allocate, type PlacementConstraints } from "#shared/instances/host-selection.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { NodePlacement } from "#shared/registry/reducers/scaling-group-updates.ts";
import type { EffectivePolicies } from "./effective-policies.ts";
import { distributeFromPlacements } from "./zone-distribution.ts";
import { isMemberLocatedIn, zonesIn, type RegionAndZone } from "./regions.ts";
import type { NodeTemplate } from "#shared/registry/records/instance-template.ts";
import { allocationRequestOf } from "./template-allocation-request.ts";

/** A group of nodes with the same placement. */
export interface PlacedNodes extends RegionAndZone {
  readonly count: number;
  readonly place: NodePlacement;
}

interface Options {
  /** The nodes that stay in the scaling group, which placement takes into account. */
  readonly nodes: readonly GroupNode[];
  readonly policies: Pick<EffectivePolicies, "regions" | "zones" | "affinity">;
  /** The region and zone to use unless a policy chooses one. */
  readonly spot: RegionAndZone;
  /** Nodes whose hosts the new nodes must share, as their profile requires; null for any host. */
  readonly colocateWith: readonly GroupNode[] | null;
  /** The only host to consider. */
  readonly host?: MemberId | undefined;
}

/** Chooses hosts for `count` new nodes, or returns an error message if the policies cannot be satisfied. */
export function placeNodes(
  view: ClusterView,
  template: NodeTemplate,
  count: number,
  { nodes, policies, spot, colocateWith, host }: Options,
): readonly PlacedNodes[] | string {
  const { affinity } = policies;
  const plan = splitByRegionAndZone(view, count, { nodes, policies });
  if (plan === null) return "There is no feasible plan to handle all nodes.";
  const taken = hostsOf(view, nodes);
  const all = new Map<string, PlacedNodes>();
  for (const { region, zone, count: groupSize } of plan) {
    const desired = { region: region ?? spot.region, zone: zone ?? affinity?.zone ?? spot.zone };
    const among = hostConstraints(view, desired, { colocateWith, host });
    for (const place of allocateHosts(view, template, groupSize, { affinity, among, taken })) {
      const key = JSON.stringify([region, zone, place]);
      all.set(key, { region, zone, place, count: (all.get(key)?.count ?? 0) + 1 });
    }
  }
  return [...all.values()];
}

/** Returns the number of new nodes per region and zone, or null if they do not all fit. */
function splitByRegionAndZone(
  { registry }: ClusterView,
  count: number,
  { nodes, policies: { regions, zones } }: Pick<Options, "nodes" | "policies">,
): readonly (RegionAndZone & { readonly count: number })[] | null {
  const currentRegions = nodes.map(({ region }) => region);
  const byRegion = distributeFromPlacements(regions, currentRegions, count);
  const parts: (RegionAndZone & { readonly count: number })[] = [];
  for (const [region, groupSize] of byRegion ?? []) {
    const regionZones = zonesIn(registry, region);
    const byZone = distributeFromPlacements(
      zones?.filter(({ name }) => region === null || regionZones.has(name)) ?? null,
      nodes.map(({ zone }) => zone),
      groupSize,
    );
    if (byZone === null) return null;
    parts.push(...[...byZone].map(([zone, zoneCount]) => ({ region, zone, count: zoneCount })));
  }
  return byRegion === null ? null : parts;
}

interface HostChoice extends Pick<EffectivePolicies, "affinity"> {
  readonly among: PlacementConstraints;
  readonly taken: MemberId[];
}

function allocateHosts(
  view: ClusterView,
  template: NodeTemplate,
  count: number,
  { affinity, among, taken }: HostChoice,
): readonly NodePlacement[] {
  const guests = Array.from({ length: count }, (_, i) => allocationRequestOf(template, i));
  if (affinity?.rule === "affinity" || affinity?.rule === "soft-affinity") {
    const first = taken[0] ?? allocate(view, guests.slice(0, 1), among)[0]?.host?.peer;
    const sameHost = first === undefined ? among : { ...among, among: new Set([first]) };
    const together = allocate(view, guests, sameHost);
    if (affinity.rule === "affinity" || together.every(({ host }) => host !== null))
      return together.map(toPlacement);
  }
  const spreading =
    affinity?.rule === "anti-affinity"
      ? { without: new Set(taken), onePerHost: true }
      : { spreadFrom: taken };
  return allocate(view, guests, { ...among, ...spreading }).map((found) => {
    if (found.host !== null) taken.push(found.host.peer);
    return toPlacement(found);
  });
}

function toPlacement(found: ReturnType<typeof allocate>[number] | undefined): NodePlacement {
  if (found === undefined) return { host: null, failure: "No valid host was found." };
  if (found.host === null)
    return { host: null, failure: `No valid host was found. ${found.reasons.join("; ")}`.slice(0, 1024) };
  return { host: found.host.peer, memory_room: found.memoryCapacity };
}

function hostConstraints(
  view: ClusterView,
  spot: RegionAndZone,
  { colocateWith, host }: Pick<Options, "colocateWith" | "host">,
): PlacementConstraints {
  const { registry } = view;
  // The instance policy is meant for Ganeti-style instances with disks and NICs, so it is ignored.
  const any = { ignorePolicy: true };
  if (spot.region === null && spot.zone === null && colocateWith === null && host === undefined) return any;
  const members =
    host === undefined ? [...registry.members.values()] : [registry.members.get(host) ?? []].flat();
  const inside = members.filter((member) => isMemberLocatedIn(registry, member, spot));
  const own = colocateWith === null ? null : new Set(hostsOf(view, colocateWith));
  const peers = inside.map(({ peer }) => peer).filter((peer) => own === null || own.has(peer));
  return { ...any, among: new Set(peers) };
}

function hostsOf({ registry }: ClusterView, nodes: readonly GroupNode[]): MemberId[] {
  return nodes.flatMap(({ instance }) => {
    const known = registry.instances.get(instance);
    return known === undefined ? [] : (assignedHostOf(known) ?? []);
  });
}
