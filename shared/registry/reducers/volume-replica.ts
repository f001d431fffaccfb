import { Type } from "typebox";

import type { MemberId } from "#shared/lib/ids.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import {
  hasCopyOn,
  isLackingOn,
  isLostOn,
  labelOf,
  volumeSetOf,
  type VolumeSet,
} from "#shared/registry/queries/volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Replica } from "#shared/registry/records/replica.ts";
import { Count, Peer, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { rule, type EntryContext } from "./define-command.ts";
import { checkHostInService, hostAssignment, putInstance } from "./instance.ts";
import { storeVolume } from "./own-volumes.ts";
import { caughtUp, markedBehind, markedMirrored, newReplica, swapped } from "./replica-states.ts";
import { done, refuse, type Touched } from "./result-types.ts";
import { staleVolume, volumeNotFound } from "./volume.ts";

// Replication of volumes, and changes of their owner; see ./replica-states.ts.

/** The owner's commands apply only if it still is the owner, and the replica still has this epoch, or 0 for none. */
const SEEN = { id: Uuid, host: Peer, epoch: Count };

function asSeen(state: RegistryState, { id, host, epoch }: { id: string; host: string; epoch: number }) {
  const existing = state.volumes.get(id);
  return existing?.host === host && (existing.replica?.epoch ?? 0) === epoch ? existing : undefined;
}

/** Replaces the replica with an empty one on the host `to`. */
const mirror = rule({ ...SEEN, to: Peer }, (state, { to, ...seen }, entry) => {
  const existing = asSeen(state, seen);
  if (existing === undefined || to === existing.host || (existing.next ?? to) !== to)
    return staleVolume(seen.id);
  return done(storeVolume(state, { ...existing, replica: newReplica(to, entry) }));
});

/** Precedes any write that the replica does not get. */
const behind = rule(SEEN, (state, seen, entry) => {
  const existing = asSeen(state, seen);
  if (existing === undefined) return staleVolume(seen.id);
  const { replica } = existing;
  return done(
    replica === undefined ? [] : storeVolume(state, { ...existing, replica: markedBehind(replica, entry) }),
  );
});

const catchUp = rule(
  { ...SEEN, state: Type.Enum(["mirrored", "equal"]) },
  (state, { state: now, ...seen }) => {
    const existing = asSeen(state, seen);
    if (existing?.replica === undefined) return staleVolume(seen.id);
    return done(storeVolume(state, { ...existing, replica: caughtUp(existing.replica, now) }));
  },
);

/** Precedes the first write to two equal copies. */
const resume = rule(SEEN, (state, seen, entry) => {
  const existing = asSeen(state, seen);
  if (existing?.replica?.state !== "equal") return staleVolume(seen.id);
  return done(storeVolume(state, { ...existing, replica: markedMirrored(existing.replica, entry) }));
});

/** An owner adds its `term`, so that a delayed command cannot move the set, or cancel a move, after it has left. */
const MOVE = { id: Uuid, to: Nullable(Peer), term: Type.Optional(Count) };

/** Asks the owner to copy a volume's set to the host `to`, stop its users, and hand it over. Null cancels that. */
const move = rule(MOVE, (state, { id, to, term }, entry) => {
  const existing = state.volumes.get(id);
  if (existing === undefined) return to === null ? done([]) : volumeNotFound(id);
  if (existing.term !== (term ?? existing.term)) return staleVolume(id);
  const next = to === existing.host ? null : to;
  const hostError = next === null ? null : checkHostInService(state, labelOf(state, existing), next);
  if (hostError !== null) return hostError;
  const { volumes } = volumeSetOf(state, existing);
  const lost = next === null ? undefined : volumes.find(({ awaitsBackup }) => awaitsBackup);
  if (lost !== undefined)
    return refuse("change_refused", {
      what: `move the volume ${labelOf(state, existing)}`,
      reason: `the volume ${labelOf(state, lost)} is lost; restore it first`,
    });
  return done(
    volumes.flatMap((one) => {
      const needsReplica = next !== null && one.made && one.replica?.host !== next;
      return storeVolume(state, { ...one, next, ...(needsReplica && { replica: newReplica(next, entry) }) });
    }),
  );
});

/**
 * Makes the replicas' host the owner of a volume's set. Any host may submit this: no acknowledged write is lost, unless
 * `force` accepts replicas that are behind. `rebuilds` distrusts the former owner's copies.
 */
const switchOver = rule(
  {
    id: Uuid,
    term: Count,
    to: Peer,
    force: Type.Optional(Type.Boolean()),
    rebuilds: Type.Optional(Type.Boolean()),
  },
  (state, { id, term, to, force = false, rebuilds = false }, entry) => {
    const existing = state.volumes.get(id);
    if (existing?.term !== term || existing.host === to || !state.members.has(to)) return staleVolume(id);
    const set = volumeSetOf(state, existing);
    for (const one of set.volumes) {
      const lack = whyNoTakeover(one, to, force);
      if (lack === null) continue;
      const reason = `${nameOf(state, to)} ${lack} of the volume ${labelOf(state, one)}`;
      return refuse("change_refused", { what: `move the volume ${labelOf(state, existing)}`, reason });
    }
    return done(reassignSet(state, set, { to, rebuilds }, entry));
  },
);

/**
 * Gives up a set's owner, and makes `to` the next one. The volumes of which that host has no complete replica wait for
 * a restore. An instance with such a volume of its own is stopped until then.
 */
const abandon = rule({ id: Uuid, term: Count, to: Peer }, (state, { id, term, to }, entry) => {
  const existing = state.volumes.get(id);
  if (existing?.term !== term || existing.host === to || !state.members.has(to)) return staleVolume(id);
  const set = volumeSetOf(state, existing);
  const lost = set.volumes.filter((one) => isLostOn(one, to));
  const isEmptied = (uuid: string): boolean => lost.some(({ of }) => of?.instance === uuid);
  const volumes = set.volumes.flatMap((one): Volume | [] => {
    const { replica: _incomplete, ...single } = one;
    // An instance that gets new disks also gets new records for them.
    if (one.of !== undefined) return isEmptied(one.of.instance) ? [] : one;
    return lost.includes(one) ? { ...single, awaitsBackup: true } : one;
  });
  const users = set.users.map((one): Instance => {
    const { awaitsBackup = one.wanted } = one;
    return isEmptied(one.uuid) ? { ...one, wanted: "down", awaitsBackup, installed: entry.index } : one;
  });
  return done(reassignSet(state, { ...set, volumes, users }, { to, rebuilds: true }, entry));
});

export const volumeReplicaRules = {
  "volume.mirror": mirror,
  "volume.behind": behind,
  "volume.caught_up": catchUp,
  "volume.resume": resume,
  "volume.move": move,
  "volume.switch": switchOver,
  "volume.abandon": abandon,
};

function whyNoTakeover(volume: Volume, to: MemberId, force: boolean): string | null {
  if (!isLackingOn(volume, to)) return null;
  if (!hasCopyOn(volume, to)) return "has no complete replica";
  return force ? null : "has only an outdated replica";
}

/** Gives a set's volumes and users another host. */
export function reassignSet(
  state: RegistryState,
  { volumes, users, host: former }: VolumeSet,
  { to, rebuilds = false }: { readonly to: MemberId; readonly rebuilds?: boolean },
  entry: EntryContext,
): Touched[] {
  // A copy that was in use may have writes that were never acknowledged. After force, it also has some that were.
  const formerCopy = (replica: Replica): Replica => {
    if (rebuilds || replica.state === "behind") return newReplica(former, entry);
    return swapped(replica.state === "equal" ? replica : markedBehind(replica, entry), former, entry);
  };
  return [
    ...volumes.flatMap(({ replica, ...volume }) =>
      storeVolume(state, {
        ...volume,
        host: to,
        next: null,
        term: entry.index,
        ...(replica && { replica: formerCopy(replica) }),
      }),
    ),
    ...users.flatMap(
      (one) => putInstance(state, { ...one, ...hostAssignment(one, to, entry), former }, entry).touched,
    ),
  ];
}
