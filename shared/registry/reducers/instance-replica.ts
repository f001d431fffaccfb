import { Type } from "typebox";

import { DISK_TEMPLATES } from "#shared/model/instances.ts";
import { holderOf } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { Count, Peer, Uuid } from "#shared/registry/records/fields.ts";
import { done, refuse } from "#shared/registry/reducers/outcome.ts";
import { ruleSince } from "#shared/registry/reducers/rule.ts";
import { missing, newReplica, outdated, put, whyClosed } from "./instance.ts";

// Disk mirroring of instances. The replica's host may take over unless the replica is behind. The instance's host
// acknowledges no unmirrored write until the log marks the replica as behind, so the log's order decides between
// `instance.behind` and a takeover.

/** Replaces the disk replica with a new one on host `to`; null removes it. */
const mirror = ruleSince(3, { uuid: Uuid, to: Type.Union([Peer, Type.Null()]) }, (state, command, moment) => {
  const { uuid, to } = command;
  const known = state.instances.get(uuid);
  if (known === undefined) return missing(uuid);
  const { name, diskTemplate, migration } = known;
  const refused = (reason: string) =>
    refuse("change_refused", { what: `change the replica of ${name}`, reason });
  if (!DISK_TEMPLATES[diskTemplate].isMirrored) return refused(`its disk template is ${diskTemplate}`);
  if (migration !== undefined) return refused("it is being migrated");
  const { replica: _before, ...alone } = { ...known, next: null };
  if (to === null) return done([put(state, alone, moment)]);
  if (known.host === null) return refused("it is changing its host");
  if (known.host === to) return refused(`it is on ${nameOf(state, to)} itself`);
  const mirrored = { ...alone, replica: newReplica(to, moment) };
  return whyClosed(state, name, to) ?? done([put(state, mirrored, moment)]);
});

/**
 * Submitted by the instance's host before it writes unmirrored. `epoch` is the replica epoch it last saw, or 0 for
 * none.
 */
const behind = ruleSince(3, { uuid: Uuid, host: Peer, epoch: Count }, (state, command, moment) => {
  const { uuid, host, epoch } = command;
  const known = state.instances.get(uuid);
  if (known === undefined || holderOf(known) !== host || (known.replica?.epoch ?? 0) !== epoch)
    return outdated(uuid);
  if (known.replica === undefined) return done([]);
  const replica = { ...known.replica, state: "behind", epoch: moment.index } as const;
  const next = known.next === replica.host ? null : known.next;
  return done([put(state, { ...known, replica, next }, moment)]);
});

/** Submitted by the instance's host once the disk replica is in sync. */
const caughtUp = ruleSince(
  3,
  { uuid: Uuid, epoch: Count, state: Type.Enum(["mirrored", "equal"]) },
  (state, { uuid, epoch, state: now }, moment) => {
    const known = state.instances.get(uuid);
    if (known?.replica?.epoch !== epoch) return outdated(uuid);
    const replica = { host: known.replica.host, epoch, state: now };
    return done([put(state, { ...known, replica, made: true }, moment)]);
  },
);

/** Marks a stale disk replica as usable; the operator accepts the loss of the missing writes. */
const trust = ruleSince(3, { uuid: Uuid }, (state, { uuid }, moment) => {
  const known = state.instances.get(uuid);
  if (known === undefined) return missing(uuid);
  const { name, replica } = known;
  if (replica === undefined || replica.madeAt !== undefined) {
    const reason = "no other host has ever had all of its disks";
    return refuse("change_refused", { what: `move ${name}`, reason });
  }
  if (replica.state !== "behind") return done([]);
  const trusted = { ...replica, state: "mirrored", epoch: moment.index } as const;
  return done([put(state, { ...known, replica: trusted }, moment)]);
});

export const instanceReplicaRules = {
  "instance.mirror": mirror,
  "instance.behind": behind,
  "instance.caught_up": caughtUp,
  "instance.trust": trust,
};
