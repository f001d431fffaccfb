import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { needsFence } from "#shared/registry/queries/fencing.ts";
import { isPinned } from "#shared/registry/queries/instances.ts";
import { Count, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { rule } from "./define-command.ts";
import { removeNode, stopNodeInstance } from "./group-node.ts";
import { refreshClusterStatus, runInstanceCommand, voidPlannedSteps } from "./scaling-group-updates.ts";
import { staleInstance, withoutExemption } from "./instance.ts";
import { done, recordSet } from "./result-types.ts";

// A host records that an instance is unfenced before it drops the lease, and that it is fenced after it has taken one.
// So whenever an instance may run without a lease, the leader knows.

/** Submitted by the instance's host. An instance with local disks never has a lease, so its record stays as it is. */
const unfence = rule({ uuid: Uuid, term: Count }, (state, { uuid, term }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing?.term !== term || existing.host === null || needsFence(state, existing))
    return staleInstance(uuid);
  if (isPinned(existing)) return done([]);
  state.instances.set(uuid, { ...existing, unfencedAt: entry.index });
  return done([recordSet("instances", uuid)]);
});

/** Submitted by the instance's host. `since` keeps a delayed command from undoing a later `instance.unfence`. */
const fence = rule({ uuid: Uuid, since: Count }, (state, { uuid, since }) => {
  const existing = state.instances.get(uuid);
  if (existing?.unfencedAt !== since) return staleInstance(uuid);
  state.instances.set(uuid, withoutExemption(existing));
  return done([recordSet("instances", uuid)]);
});

/**
 * Gives up an unfenced instance on a lost host, so that its group creates a new one. The record stays, with its name
 * and capacity, until the host returns and deletes the instance, or is removed.
 */
const abandon = rule({ uuid: Uuid, term: Count }, (state, { uuid, term }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing?.term !== term || existing.unfencedAt === undefined) return staleInstance(uuid);
  const node = groupNodeOf(state, uuid);
  const deletion = [
    ...stopNodeInstance(state, uuid, entry),
    ...runInstanceCommand(state, "instance.delete", { uuid }, entry),
  ];
  if (node === undefined) return done(deletion);
  return done([
    ...deletion,
    removeNode(state, node),
    ...voidPlannedSteps(state, node.cluster),
    ...refreshClusterStatus(state, node.cluster, entry.at),
  ]);
});

export const instanceFencingRules = {
  "instance.unfence": unfence,
  "instance.fence": fence,
  "instance.abandon": abandon,
};
