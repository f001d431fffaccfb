import { Type } from "typebox";

import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import { diskOwnerOf } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { Count, Peer, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { done, refuse } from "./result-types.ts";
import { rule } from "./define-command.ts";
import { instanceNotFound, staleInstance, putInstance, checkHostInService } from "./instance.ts";
import { caughtUp, markedBehind, markedMirrored, newReplica } from "./replica-states.ts";

// Disk mirroring of VMs; see ./replica-states.ts.

/** Replaces the disk replica with a new one on host `to`; null removes it. */
const mirror = rule({ uuid: Uuid, to: Type.Union([Peer, Type.Null()]) }, (state, command, entry) => {
  const { uuid, to } = command;
  const existing = state.instances.get(uuid);
  if (existing === undefined) return instanceNotFound(uuid);
  const { name, diskTemplate, migration } = existing;
  const refused = (reason: string) =>
    refuse("change_refused", { what: `change the replica of ${name}`, reason });
  if (!DISK_TEMPLATES[diskTemplate].isMirrored) return refused(`its disk template is ${diskTemplate}`);
  if (migration !== undefined) return refused("it is being migrated");
  const { replica: _before, ...unmirrored } = { ...existing, next: null };
  if (to === null) return putInstance(state, unmirrored, entry);
  if (existing.host === null) return refused("the instance is moving to another host");
  if (existing.host === to) return refused(`it is on ${nameOf(state, to)} itself`);
  const mirrored = { ...unmirrored, replica: newReplica(to, entry) };
  return checkHostInService(state, name, to) ?? putInstance(state, mirrored, entry);
});

/** Marks a disk replica behind before the instance's host writes alone. `epoch` is the last it saw, or 0. */
const behind = rule({ uuid: Uuid, host: Peer, epoch: Count }, (state, command, entry) => {
  const { uuid, host, epoch } = command;
  const existing = state.instances.get(uuid);
  if (existing === undefined || diskOwnerOf(existing) !== host || (existing.replica?.epoch ?? 0) !== epoch)
    return staleInstance(uuid);
  if (existing.replica === undefined) return done([]);
  const replica = markedBehind(existing.replica, entry);
  const next = existing.next === replica.host ? null : existing.next;
  return putInstance(state, { ...existing, replica, next }, entry);
});

/** Submitted by the instance's host once the disk replica is in sync. */
const catchUp = rule(
  { uuid: Uuid, epoch: Count, state: Type.Enum(["mirrored", "equal"]) },
  (state, { uuid, epoch, state: now }, entry) => {
    const existing = state.instances.get(uuid);
    if (existing?.replica?.epoch !== epoch) return staleInstance(uuid);
    const replica = caughtUp(existing.replica, now);
    return putInstance(state, { ...existing, replica, made: true }, entry);
  },
);

/** Marks a stale disk replica as usable; the operator accepts the loss of the missing writes. */
const trust = rule({ uuid: Uuid }, (state, { uuid }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing === undefined) return instanceNotFound(uuid);
  const { name, replica } = existing;
  if (replica === undefined || replica.madeAt !== undefined) {
    const reason = "no other host has ever had all of its disks";
    return refuse("change_refused", { what: `move ${name}`, reason });
  }
  if (replica.state !== "behind") return done([]);
  return putInstance(state, { ...existing, replica: markedMirrored(replica, entry) }, entry);
});

export const instanceReplicaRules = {
  "instance.mirror": mirror,
  "instance.behind": behind,
  "instance.caught_up": catchUp,
  "instance.trust": trust,
};
