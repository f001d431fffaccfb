import type { EpochMs } from "#shared/lib/time.ts";
import { levelOfVersion, PREVIOUS_LEVEL } from "#shared/registry/rules-level.ts";
import { LEVEL_WAIT_MS } from "#shared/registry/limits.ts";
import { membersByUid } from "./members.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { frozenRules } from "#shared/registry/frozen/frozen-rules.ts";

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
  return state.level < PREVIOUS_LEVEL ? frozenRules().nextLevelOf(state) : state.level + 1;
}
