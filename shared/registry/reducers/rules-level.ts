import { Type } from "typebox";

import { membersBlockingLevel, nextLevelOf } from "#shared/registry/queries/rules-level-blockers.ts";
import { setsToExempt } from "#shared/registry/queries/direct-writes.ts";
import { done, refuse, recordSet } from "./result-types.ts";
import { rule } from "./define-command.ts";
import { backfillSetUids } from "./replica-set-uids.ts";
import { implicitShardsOf } from "#shared/registry/queries/sharding.ts";
import { hasData } from "#shared/registry/queries/registry-backups.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";

/** Every cluster starts at level 1. A new one has risen to its agents' level long before this age. */
const NEW_CLUSTER_MS_MAX = 60_000;

/**
 * Submitted by the leader once all members support the next rules level, which applies from the next entry on. Agents
 * without it halt before this entry (see shared/registry/decode-command.ts). Levels rise one at a time, so each starts from its predecessor's
 * state. shared/registry/queries/direct-writes.ts describes the one exception.
 */
const raiseLevel = rule({ to: Type.Integer({ minimum: 2 }) }, (state, { to }, { at }) => {
  if (state.cluster === null) return refuse("not_in_cluster", {});
  if (to <= state.level) return done([]);
  if (to > nextLevelOf(state)) {
    return refuse("bad_request", { field: "to", rule: `must be ${state.level + 1}, the next level` });
  }
  const members = membersBlockingLevel(state, to, at).map(({ name }) => name);
  if (members.length > 0) return refuse("upgrade_required", { needs: `level ${to}`, members });
  const directWriteSets = to === SINCE.directWrites ? setsToExempt(state) : [];
  if (directWriteSets.length > 0) state.cluster = { ...state.cluster, directWriteSets };
  const implicitShards = to === SINCE.shardingRoles ? implicitShardsOf(state) : [];
  if (implicitShards.length > 0) state.cluster = { ...state.cluster, implicitShards };
  if (to === SINCE.privatePorts && state.instances.size + state.scalingGroups.size > 0)
    state.cluster = { ...state.cluster, openPortsUntil: at };
  const { ancestry } = state.cluster;
  if (to === SINCE.incarnationTags && ancestry?.olderAgents !== undefined) {
    const olderAgents = { ...ancestry.olderAgents, untilMs: at };
    state.cluster = { ...state.cluster, ancestry: { ...ancestry, olderAgents } };
  }
  if (to === SINCE.imageRetention && (hasData(state) || at - state.cluster.createdAt > NEW_CLUSTER_MS_MAX))
    state.cluster = { ...state.cluster, predatesImageRetention: true };
  state.level = to;
  // The hash of a configuration version depends on the rules level.
  const versions = [...state.configVersions.keys()].map((version) =>
    recordSet("configVersions", String(version)),
  );
  return { ...done([recordSet("cluster", "")]), rewritten: [...backfillSetUids(state), ...versions] };
});

export const levelRules = { "level.raise": raiseLevel };
