import type { EpochMs } from "#shared/lib/time.ts";
import { levelOfVersion } from "#shared/registry/rules-level.ts";
import { LEVEL_WAIT_MS } from "#shared/registry/limits.ts";
import { setsToExempt } from "./direct-writes.ts";
import { membersByUid } from "./members.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";

/**
 * Returns the members whose version does not support a rules level, oldest first. Ignores members failed for
 * `LEVEL_WAIT_MS`: on return they report that they need an upgrade, and lose no data.
 */
export function membersBlockingLevel(state: Readonly<RegistryState>, level: number, at: EpochMs): Member[] {
  return membersByUid(state).filter(
    ({ software_version, failedAt }) =>
      levelOfVersion(software_version) < level && (failedAt === null || at - failedAt < LEVEL_WAIT_MS),
  );
}

/** Returns the rules level to which the cluster rises next. */
export function nextLevelOf(state: Readonly<RegistryState>): number {
  return setsToExempt(state).length > 0 ? SINCE.directWrites : state.level + 1;
}

/** Returns the names of the members to upgrade before the cluster reaches or skips a higher rules level. */
export function membersToUpgrade(state: Readonly<RegistryState>, level: number, at: EpochMs): string[] {
  return membersBlockingLevel(state, Math.max(level, nextLevelOf(state)), at).map(({ name }) => name);
}
