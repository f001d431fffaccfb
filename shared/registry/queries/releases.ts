import { defineIndex } from "#shared/lib/indexed-map.ts";
import type { GroupRelease } from "#shared/registry/records/group-release.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isReconciled } from "./reconciled-groups.ts";
import { impliedReleases } from "#shared/registry/level-6/implied-releases.ts";

// The release history of a scaling group. Reducers use these functions: they are rules.

type State = Readonly<Pick<RegistryState, "level" | "releases" | "profiles">>;

const releasesByGroup = defineIndex(({ group }: GroupRelease) => [group]);

export function storedReleasesOf({ releases }: State, group: string): GroupRelease[] {
  return [...releasesByGroup(releases).get(group)].toSorted((a, b) => a.number - b.number);
}

/** Returns a group's history, oldest first. A group that Senlin's actions manage has none. */
export function releasesOf(state: State, group: ScalingGroup | undefined): readonly GroupRelease[] {
  if (!isReconciled(group)) return [];
  const stored = storedReleasesOf(state, group.id);
  return stored.length > 0 ? stored : impliedReleases(state, group);
}
