import {
  isSameRelease,
  releaseOf,
  type ReconciledGroup,
} from "#shared/registry/queries/reconciled-groups.ts";
import { contentOf, releaseId } from "#shared/registry/queries/release-content.ts";
import type { GroupRelease } from "#shared/registry/records/group-release.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** A group that is older than the history starts it with the releases that its own record names. */
export function impliedReleases(
  state: Pick<RegistryState, "level" | "profiles">,
  group: ReconciledGroup,
): GroupRelease[] {
  if (state.level > 6) return [];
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
