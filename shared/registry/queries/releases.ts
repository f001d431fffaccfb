import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";
import type { GroupRelease } from "#shared/registry/records/group-release.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isReconciled, isSameRelease, releaseOf, type ReconciledGroup } from "./reconciled-groups.ts";

// The release history of a scaling group. Reducers use these functions: they are rules.

type State = Readonly<Pick<RegistryState, "level" | "releases" | "profiles">>;
export type ReleaseContent = Pick<GroupRelease, "profile" | "health">;

const releasesByGroup = defineIndex(({ group }: GroupRelease) => [group]);

export const releaseId = (group: string, number: number): string => `${group}/${number}`;

export function storedReleasesOf({ releases }: State, group: string): GroupRelease[] {
  return [...releasesByGroup(releases).get(group)].toSorted((a, b) => a.number - b.number);
}

/** Returns a group's history, oldest first. A group that Senlin's actions manage has none. */
export function releasesOf(state: State, group: ScalingGroup | undefined): readonly GroupRelease[] {
  if (state.level < SINCE.releaseHistory || !isReconciled(group)) return [];
  const stored = storedReleasesOf(state, group.id);
  return stored.length > 0 ? stored : impliedReleases(state, group);
}

export function contentOf(
  { profiles }: State,
  { profile, health }: { readonly profile: string; readonly health: GroupRelease["health"] },
): ReleaseContent {
  const { type = "", spec = {} } = profiles.get(profile) ?? {};
  return { profile: { type, spec }, health };
}

export function isSameContent(a: ReleaseContent, b: ReleaseContent): boolean {
  return canonicalJson([a.profile, a.health]) === canonicalJson([b.profile, b.health]);
}

/** A group that is older than the history starts it with the releases that its own record names. */
function impliedReleases(state: State, group: ReconciledGroup): GroupRelease[] {
  const { id, by, initAt, previous, desiredState } = group;
  const { stable, rollout, previousHealth, waiting } = desiredState;
  const madeAt = (profile: string) => {
    const { createdAt: at = initAt, by: author = by } = state.profiles.get(profile) ?? {};
    return { at, by: author };
  };
  const earlier = previous && { profile: previous, health: previousHealth, at: null, by: null };
  const live = stable && { ...contentOf(state, stable), ...madeAt(stable.profile) };
  const desired = { ...contentOf(state, releaseOf(group)), ...madeAt(group.profile) };
  const action = waiting.findLast(({ wantsRelease }) => wantsRelease)?.action ?? null;
  const known = [
    ...(earlier ? [{ ...earlier, status: "superseded", wasLive: true } as const] : []),
    ...(live ? [{ ...live, status: "live", wasLive: true } as const] : []),
    ...(isSameRelease(releaseOf(group), stable)
      ? []
      : [{ ...desired, action, status: rollout === null ? "failed" : "rolling_out" } as const]),
  ];
  return known.map((one, before) => ({
    id: releaseId(id, before + 1),
    group: id,
    number: before + 1,
    action: null,
    cause: before === 0 && previous === undefined ? "create" : "update",
    replaces: before === 0 ? null : before,
    endedAt: null,
    ...one,
  }));
}
