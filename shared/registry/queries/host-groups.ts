import { byText } from "#shared/lib/canonical-json.ts";
import type { HostGroup } from "#shared/registry/records/host-group.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const DEFAULT_NAME = "default";

type State = Pick<RegistryState, "cluster" | "groups">;

/** Looks up a host group by UUID, including the default group, which has no record until it is modified. */
export function groupByUuid(state: State, uuid: string): HostGroup | undefined {
  const stored = state.groups.get(uuid);
  if (stored !== undefined) return stored;
  const fallback = defaultGroup(state);
  return fallback?.uuid === uuid ? fallback : undefined;
}

export function groupOf(state: State, { group }: Pick<Member, "group">): HostGroup | undefined {
  return (group === undefined ? undefined : state.groups.get(group)) ?? defaultGroup(state);
}

/** Returns all host groups sorted by name. Includes the default group if it has a record or any hosts. */
export function allGroups(
  state: Pick<RegistryState, "cluster" | "groups" | "members">,
): readonly HostGroup[] {
  const fallback = defaultGroup(state);
  const isNeeded = fallback !== undefined && !state.groups.has(fallback.uuid) && hasUngrouped(state);
  return [...state.groups.values(), ...(isNeeded ? [fallback] : [])].toSorted((a, b) =>
    byText(a.name, b.name),
  );
}

/** Returns the group of ungrouped hosts; undefined without a cluster. */
function defaultGroup({ cluster, groups }: State): HostGroup | undefined {
  if (cluster === null) return undefined;
  const uuid = defaultUuid(cluster.id);
  const stored = groups.get(uuid) ?? groups.values().find(({ name }) => name === DEFAULT_NAME);
  if (stored !== undefined) return stored;
  const { createdAt } = cluster;
  return { uuid, name: DEFAULT_NAME, allocPolicy: "preferred", tags: [], createdAt, changedAt: createdAt };
}

function hasUngrouped({ members }: Pick<RegistryState, "members">): boolean {
  return members.values().some(({ group }) => group === undefined);
}

/** Derives the default host group's UUID from the cluster ID. Version 8 (RFC 9562, 5.8) keeps it unique. */
function defaultUuid(clusterId: string): string {
  return `${clusterId.slice(0, 14)}8${clusterId.slice(15)}`;
}

/** Finds a host group by name or UUID. */
export function findGroup(
  { registry }: { readonly registry: Parameters<typeof allGroups>[0] },
  text: string,
): HostGroup | undefined {
  const groups = allGroups(registry);
  return groups.find(({ name }) => name === text) ?? groups.find(({ uuid }) => uuid === text);
}
