import { Type } from "typebox";

import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import { Uuid } from "#shared/registry/records/fields.ts";
import { ROLLBACK_SINCE } from "#shared/registry/records/job.ts";
import { configurationRules } from "#shared/registry/reducers/configuration.ts";
import { nodeRules } from "#shared/registry/reducers/node.ts";
import { done, refuse, type Outcome } from "#shared/registry/reducers/outcome.ts";
import { replicaSetRules } from "#shared/registry/reducers/replica-set.ts";
import { ruleSince } from "#shared/registry/reducers/rule.ts";
import { trialOf } from "#shared/registry/trial.ts";

/**
 * Removes whatever a failed job has registered of a new replica set. Refused once a primary may have acknowledged a write. A set that is created
 * `from_backup` is only a placeholder until the restore is committed, so it can be removed until then; its hosts keep its files.
 */
const abandon = ruleSince(
  ROLLBACK_SINCE,
  { uuid: Uuid, nodes: Type.Array(Uuid, { maxItems: REPLICA_SET_NODES_MAX }), from_backup: Type.Boolean() },
  (state, { uuid, nodes, from_backup }, moment) => {
    const { begun, restore } = state.masters.get(uuid) ?? {};
    if ((from_backup ? restore : begun) !== undefined)
      return refuse("change_refused", { what: `abandon ${uuid}`, reason: "it may have acknowledged writes" });
    const trial = trialOf(state);
    const outcomes: Outcome[] = [];
    if (state.replicaSets.has(uuid))
      outcomes.push(replicaSetRules["replicaset.delete"].reduce(trial.state, { uuid }, moment));
    if (appliedConfiguration(state)?.replicaSets.some((set) => set.uuid === uuid) === true)
      outcomes.push(configurationRules["config.apply_set"].reduce(trial.state, { uuid }, moment));
    for (const node of nodes)
      if (state.nodes.has(node))
        outcomes.push(nodeRules["node.unregister"].reduce(trial.state, { uuid: node }, moment));
    const refused = outcomes.find((outcome) => !outcome.ok);
    if (refused === undefined) trial.keep();
    else trial.undo();
    return refused ?? done(outcomes.flatMap((outcome) => (outcome.ok ? outcome.touched : [])));
  },
);

export const replicaSetAbandonRules = { "replicaset.abandon": abandon };
