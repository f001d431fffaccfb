import { allGroups, groupOf } from "#shared/registry/queries/host-groups.ts";
import type { HostGroup } from "#shared/registry/records/host-group.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** A node group's region is set by a tag such as `region:east`. */
const REGION_TAG_PREFIX = "region:";
/** The region of untagged node groups, named like OpenStack's default region. */
const DEFAULT_REGION = "RegionOne";

function regionOf({ tags }: Pick<HostGroup, "tags">): string {
  const tag = tags.find((one) => one.startsWith(REGION_TAG_PREFIX) && one !== REGION_TAG_PREFIX);
  return tag?.slice(REGION_TAG_PREFIX.length) ?? DEFAULT_REGION;
}

/** A region and a zone (node group) for placing nodes. Null matches any. */
export interface RegionAndZone {
  readonly region: string | null;
  readonly zone: string | null;
}

export function isMemberLocatedIn(
  registry: RegistryState,
  member: Pick<Member, "group">,
  { region, zone }: RegionAndZone,
): boolean {
  const group = groupOf(registry, member);
  if (group === undefined) return region === null && zone === null;
  return (zone === null || group.name === zone) && (region === null || regionOf(group) === region);
}

export function zonesIn(registry: RegistryState, region: string | null): ReadonlySet<string> {
  const groups = allGroups(registry).filter((group) => region === null || regionOf(group) === region);
  return new Set(groups.map(({ name }) => name));
}

/** Returns the regions or zones that a policy names but that do not exist, or null if all exist. */
export function findUnknownLocations(
  registry: RegistryState,
  properties: Readonly<Record<string, unknown>>,
): { readonly what: string; readonly names: readonly string[] } | null {
  const known = { regions: new Set(allGroups(registry).map(regionOf)), zones: zonesIn(registry, null) };
  for (const [what, existing] of Object.entries(known)) {
    const named = (properties[what] ?? []) as readonly { readonly name: string }[];
    const names = named.map(({ name }) => name).filter((name) => !existing.has(name));
    if (names.length > 0) return { what, names };
  }
  return null;
}
