import { Type } from "typebox";

import { raiseToLevel7 } from "#shared/registry/level-6/raise.ts";
import { jobsBlockingRaise } from "#shared/registry/level-6/unfinished-jobs.ts";
import { membersBlockingLevel, nextLevelOf } from "#shared/registry/queries/rules-level-blockers.ts";
import { rule } from "./define-command.ts";
import { done, refuse } from "./result-types.ts";

/**
 * Submitted by the leader once all members support the next rules level, which applies from the next entry on. Agents
 * without it halt before this entry (see shared/registry/decode-command.ts). Levels rise one at a time.
 */
const raiseLevel = rule({ to: Type.Integer({ minimum: 2 }) }, (state, { to }, entry) => {
  if (state.cluster === null) return refuse("not_in_cluster", {});
  if (to <= state.level) return done([]);
  const next = nextLevelOf(state);
  if (to > next) return refuse("bad_request", { field: "to", rule: `must be ${next}, the next level` });
  const members = membersBlockingLevel(state, to, entry.at).map(({ name }) => name);
  if (members.length > 0) return refuse("upgrade_required", { needs: `level ${to}`, members });
  const [job] = jobsBlockingRaise(state);
  if (job !== undefined)
    return refuse("change_refused", { what: "raise the rules level", reason: `job ${job} is unfinished` });
  return done(raiseToLevel7(state, entry));
});

export const levelRules = { "level.raise": raiseLevel };
