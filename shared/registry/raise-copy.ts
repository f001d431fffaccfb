import { assert } from "#shared/lib/assert.ts";
import { frozenRules } from "#shared/registry/frozen/frozen-rules.ts";
import { raiseToLevel7 } from "#shared/registry/level-6/raise.ts";
import { nextLevelOf } from "#shared/registry/queries/rules-level-blockers.ts";
import { updateRecordVersions } from "./record-versions.ts";
import { PREVIOUS_LEVEL, SUPPORTED_LEVEL, versionOfLevel } from "./rules-level.ts";
import { rehashAll } from "./state-hash.ts";
import { cloneState } from "./state-transaction.ts";
import type { RegistryState } from "./state.ts";

/** Returns a copy of a stored registry at this version's rules level, as the raises of a running cluster would leave it. */
export function atSupportedLevel(stored: Readonly<RegistryState>): RegistryState {
  const state = cloneState(stored);
  if (state.level === SUPPORTED_LEVEL || state.cluster === null) return state;
  const entry = { index: state.index, at: state.at, by: "agent" };
  // No member applies these raises, so none may hold them back.
  for (const [peer, member] of stored.members)
    state.members.set(peer, { ...member, software_version: versionOfLevel(PREVIOUS_LEVEL) });
  while (state.level < PREVIOUS_LEVEL) {
    const outcome = frozenRules()
      .ruleOf("level.raise")
      ?.reduce(state, { to: nextLevelOf(state) }, entry);
    assert(outcome?.ok === true, "only members hold back a frozen level");
  }
  for (const [peer, member] of stored.members) state.members.set(peer, member);
  updateRecordVersions(state, raiseToLevel7(state, entry));
  rehashAll(state);
  return state;
}
