import { Type } from "typebox";

import type { JobWish, StepWish } from "#shared/jobs/wish.ts";
import { Peer, Uuid } from "#shared/registry/records/fields.ts";

// Jobs that reinitialize, back up and restore databases.

/** Host task that reinitializes a replica from its primary. */
export const RENEW = "databases.renew";

/** Host task that backs up a replica set from one of its nodes. */
export const BACK_UP = "databases.backup";

/** Host task that restores a backup into a node's replica set. */
export const RESTORE = "databases.restore";

export interface RestoreParams {
  /** Uuid of the node that gets the data first. */
  readonly node: string;
  /** Id of the backup, and a host that can reach it. */
  readonly backup: string;
  readonly from: string;
}

export interface RenewParams {
  /** Uuid of the node. */
  readonly node: string;
  /** Whether to retain a copy of the node's current data. */
  readonly keeps: boolean;
}
/** Request to restore a backup into a replica set. The primary receives the data first. */
export const RestoreWish = Type.Object({
  replicaset: Uuid,
  /** Id of the backup, and a host that can reach it. */
  backup: Type.String({ minLength: 1, maxLength: 512 }),
  from: Peer,
});

/** Timeout for copying a database's data. */
const COPY_MS_MAX = 6 * 3_600_000;

/** @param peer the host of the node */
export function renewWish(peer: string, params: RenewParams): JobWish {
  return wish("DATABASE_RENEW", RENEW, peer, { ...params });
}

export function backUpWish(peer: string, node: string): JobWish {
  return wish("DATABASE_BACKUP", BACK_UP, peer, { node });
}

/** @param replicaset The node's replica set, which is locked to prevent concurrent restores. */
export function restoreWish(peer: string, replicaset: string, params: RestoreParams): JobWish {
  const { locks = [], ...rest } = wish("DATABASE_RESTORE", RESTORE, peer, { ...params });
  return { ...rest, locks: [...locks, lockOf(replicaset)] };
}

function wish(
  name: string,
  work: string,
  peer: string,
  params: { readonly node: string } & Readonly<Record<string, unknown>>,
): JobWish {
  return { ops: [{ name, params, steps: [copying(work, peer, params)] }], locks: [lockOf(params.node)] };
}

export function restoring(peer: string, params: RestoreParams): StepWish {
  return copying(RESTORE, peer, { ...params });
}

function copying(work: string, peer: string, params: Readonly<Record<string, unknown>>): StepWish {
  return { do: "hosts", work, timeout_ms: COPY_MS_MAX, tasks: [{ peer, params }] };
}

/** Returns the job lock for a node or replica set, by uuid or name. */
export function lockOf(id: string): { readonly object: string } {
  return { object: `databases/${id}` };
}
