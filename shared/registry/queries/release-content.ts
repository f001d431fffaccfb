import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { GroupRelease } from "#shared/registry/records/group-release.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export type ReleaseContent = Pick<GroupRelease, "profile" | "health">;

export const releaseId = (group: string, number: number): string => `${group}/${number}`;

export function contentOf(
  { profiles }: Pick<RegistryState, "profiles">,
  { profile, health }: { readonly profile: string; readonly health: GroupRelease["health"] },
): ReleaseContent {
  const { type = "", spec = {} } = profiles.get(profile) ?? {};
  return { profile: { type, spec }, health };
}

export function isSameContent(a: ReleaseContent, b: ReleaseContent): boolean {
  return canonicalJson([a.profile, a.health]) === canonicalJson([b.profile, b.health]);
}
