import { Type, type Static } from "typebox";

import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import {
  appliedConfiguration,
  EMPTY_CONFIGURATION,
  mergeByKey,
} from "#shared/registry/queries/database-config.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { addVersion, checkApplicable } from "#shared/registry/reducers/database-config.ts";
import { nodeRules } from "#shared/registry/reducers/database-node.ts";
import {
  done,
  type EmptyResult,
  type Outcome,
  type Touched,
} from "#shared/registry/reducers/result-types.ts";
import { replicaSetRules } from "#shared/registry/reducers/replica-set.ts";
import { ruleSince, type EntryContext, type Rule } from "#shared/registry/reducers/define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";
import { zonesById } from "#shared/registry/queries/staged-configuration.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";

// How databases change below rules level 6, where `database.change` is missing. Jobs that were planned there outlive that level.

/**
 * Publishes a version with only one replica set's staged changes: the set and its nodes, or its deletion. All other
 * staged changes stay unapplied.
 */
const applySet = ruleSince(3, { uuid: Uuid }, (state, { uuid }, { at }) => {
  const before = appliedConfiguration(state) ?? {
    ...EMPTY_CONFIGURATION,
    zones: zonesById(state),
    weights: state.weights,
  };
  const set = [state.replicaSets.get(uuid) ?? []].flat();
  const former = before.replicaSets.filter((one) => one.uuid === uuid);
  const members = new Set([...set, ...former].flatMap(({ nodes }) => nodes.map((node) => node.uuid)));
  const own = set.flatMap(({ nodes }) => nodes.flatMap((node) => state.nodes.get(node.uuid) ?? []));
  const zones = own.flatMap(({ zoneId }) => state.zones.get(zoneId) ?? []);
  const left = members.difference(new Set(own.map((node) => node.uuid)));
  const content: Configuration = {
    zones: mergeByKey(before.zones, zones, ({ id }) => id),
    weights: before.weights,
    nodes: mergeByKey(
      before.nodes.filter((node) => !members.has(node.uuid)),
      own,
      (node) => node.uuid,
    ),
    replicaSets: mergeByKey(
      before.replicaSets.filter((one) => one.uuid !== uuid),
      set,
      (one) => one.uuid,
    ),
    routers: before.routers.filter((one) => state.level < SINCE.shardingRoles || !left.has(one.uuid)),
    shardings: before.shardings,
  };
  const refused = checkApplicable(state, content);
  const others = state.level < 4 ? [] : content.replicaSets.filter((one) => one.uuid !== uuid);
  return refused ?? addVersion(state, { createdAt: at, ...content }, others);
});

const RULES = { ...nodeRules, ...replicaSetRules, "config.apply_set": applySet };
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

/** Deletes a replica set from the draft and the applied version, and unregisters `nodes`. */
export function removeSet(
  state: RegistryState,
  uuid: string,
  nodes: readonly string[],
  entry: EntryContext,
): Outcome<EmptyResult> {
  const commands: SetCommand[] = [];
  if (state.replicaSets.has(uuid)) commands.push({ type: "replicaset.delete", uuid });
  if (appliedConfiguration(state)?.replicaSets.some((set) => set.uuid === uuid) === true)
    commands.push({ type: "config.apply_set", uuid });
  for (const node of nodes) if (state.nodes.has(node)) commands.push({ type: "node.unregister", uuid: node });
  return atomically(state, commands, entry);
}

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

export const replicaSetTransactionRules = { "config.apply_set": applySet, "replicaset.transact": transact };
