import type { MemberId } from "#shared/lib/ids.ts";
import type { Replica } from "#shared/registry/records/replica.ts";
import type { EntryContext } from "./define-command.ts";

// The states of a replica, for VMs' disks and for volumes. The replica's host may take over unless the replica is
// behind. The owner acknowledges no unmirrored write until the log marks the replica as behind, so the log's order
// decides between that mark and a takeover.

type Entry = Pick<EntryContext, "index">;

export function newReplica(host: MemberId, { index }: Entry): Replica {
  return { host, state: "behind", epoch: index, madeAt: index };
}

/** The new epoch keeps a delayed `caughtUp` from undoing this. */
export function markedBehind(replica: Replica, { index }: Entry): Replica {
  return { ...replica, state: "behind", epoch: index };
}

export function caughtUp({ host, epoch }: Replica, state: "mirrored" | "equal"): Replica {
  return { host, epoch, state };
}

/** Declares a replica mirrored without a resync: it was equal, or an operator accepts the loss of what it lacks. */
export function markedMirrored(replica: Replica, { index }: Entry): Replica {
  return { ...replica, state: "mirrored", epoch: index };
}

/** The replica's host has taken over, and the former owner's copy is the replica now. */
export function swapped(replica: Replica, formerOwner: MemberId, { index }: Entry): Replica {
  return { ...replica, host: formerOwner, epoch: index };
}
