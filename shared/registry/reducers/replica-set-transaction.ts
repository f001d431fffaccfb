import { Type, type Static } from "typebox";

import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { configurationRules } from "./database-config.ts";
import { nodeRules } from "./database-node.ts";
import { done, refuse, type EmptyResult, type Outcome, type Touched } from "./result-types.ts";
import { replicaSetRules } from "./replica-set.ts";
import { ruleSince, type EntryContext, type Rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";

const RULES = { ...nodeRules, ...replicaSetRules, ...configurationRules };
const TYPES = [
  "node.register",
  "node.update",
  "node.unregister",
  "replicaset.create",
  "replicaset.update",
  "replicaset.delete",
  "config.apply_set",
] as const;
type TypeName = (typeof TYPES)[number];

/** A registry command that may be part of a replica set transaction. */
export type SetCommand = {
  [T in TypeName]: { readonly type: T } & Static<(typeof RULES)[T]["body"]>;
}[TypeName];

/** A transaction's commands. Only the type is checked here; the decoder checks the rest, as for jobs. */
const Commands = Type.Array(Type.Unsafe<SetCommand>(Type.Object({ type: Type.Enum(TYPES) })), {
  maxItems: 4 * REPLICA_SET_NODES_MAX,
});

/** Changes a replica set and its nodes atomically, so that a host that dies midway leaves nothing staged. */
const transact = ruleSince(SINCE.rollbackSteps, { commands: Commands }, (state, { commands }, entry) =>
  atomically(state, commands, entry),
);

/**
 * Removes whatever a failed job has registered of a new replica set. Refused once a primary may have acknowledged a write. A set that is created
 * `from_backup` is only a placeholder until the restore is committed, so it can be removed until then; its hosts keep its files.
 */
const abandon = ruleSince(
  SINCE.rollbackSteps,
  { uuid: Uuid, nodes: Type.Array(Uuid, { maxItems: REPLICA_SET_NODES_MAX }), from_backup: Type.Boolean() },
  (state, { uuid, nodes, from_backup }, entry) => {
    const { begun, restore } = state.masters.get(uuid) ?? {};
    if ((from_backup ? restore : begun) !== undefined)
      return refuse("change_refused", { what: `abandon ${uuid}`, reason: "it may have acknowledged writes" });
    const commands: SetCommand[] = [];
    if (state.replicaSets.has(uuid)) commands.push({ type: "replicaset.delete", uuid });
    if (appliedConfiguration(state)?.replicaSets.some((set) => set.uuid === uuid) === true)
      commands.push({ type: "config.apply_set", uuid });
    for (const node of nodes)
      if (state.nodes.has(node)) commands.push({ type: "node.unregister", uuid: node });
    return atomically(state, commands, entry);
  },
);

function atomically(
  state: RegistryState,
  commands: readonly SetCommand[],
  entry: EntryContext,
): Outcome<EmptyResult> {
  const transaction = beginTransaction(state);
  const touched: Touched[] = [];
  for (const command of commands) {
    const outcome = (RULES[command.type] as unknown as Rule).reduce(transaction.state, command, entry);
    if (!outcome.ok) {
      transaction.rollback();
      return outcome;
    }
    touched.push(...outcome.touched);
  }
  transaction.commit();
  return done(touched);
}

export const replicaSetTransactionRules = { "replicaset.transact": transact, "replicaset.abandon": abandon };
