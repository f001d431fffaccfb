import { Type } from "typebox";

import { DISK_TEMPLATES } from "#shared/model/instances.ts";
import { holderOf } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { Count, Peer, Uuid } from "#shared/registry/records/fields.ts";
import { done, refuse } from "#shared/registry/reducers/outcome.ts";
import { ruleSince } from "#shared/registry/reducers/rule.ts";
import { missing, newReplica, outdated, put, whyClosed } from "./instance.ts";

// A second host has a replica of the disks of an instance, and may take its place unless that is behind. The host that has the instance answers no write
// that the replica lacks before the log says that it is behind: so whichever of the two the log has first, `instance.behind` or another host, counts.

/** That host gets a replica, made anew, in place of the one before. Null: there is to be none. */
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

/** Said by the host that has the instance, before it writes alone. `epoch`: of the replica as it knows that; 0 for none. */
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

/** Said by the same host. */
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

/** An operator gives up what the replica lacks. */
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
