import { reserveOf, type DiskSpace } from "#shared/instances/disk-space-reserve.ts";
import { SEGMENT_BYTES } from "./timelines.ts";

// Every server has a replication slot for each other replica, and one for the archive, because any may become primary.
// No connection uses a slot: the agent advances them. So a slot that is missing or lost never stops a standby.

export const SLOT_PREFIX = "muster_";
export const ARCHIVE_SLOT = `${SLOT_PREFIX}archive`;

export function slotOf(uuid: string): string {
  return `${SLOT_PREFIX}${uuid.replaceAll(/\W/g, "").toLowerCase()}`;
}

/** The LSN from which each slot holds WAL, by name. Null: PostgreSQL has given the slot up, as it exceeded the limit. */
export type Slots = ReadonlyMap<string, number | null>;
/** The LSN from which each reader needs WAL, by the name of its slot. Null: unknown, so the slot stays where it is. */
export type Needs = ReadonlyMap<string, number | null>;

export type SlotChange =
  | { readonly type: "create" | "drop"; readonly name: string }
  | { readonly type: "advance"; readonly name: string; readonly lsn: number };

/** A lost slot is renewed only once its reader is back. Until then it would hold WAL that is of no use. */
export function slotChangesFor(slots: Slots, needs: Needs): SlotChange[] {
  const drops = [...slots.keys()].filter((name) => !needs.has(name));
  const changes = [...needs].flatMap(([name, lsn]): SlotChange[] => {
    const heldLsn = slots.get(name);
    if (heldLsn === undefined) return [{ type: "create", name }];
    if (lsn === null) return [];
    if (heldLsn === null) return (["drop", "create"] as const).map((type) => ({ type, name }));
    const isInLaterSegment = Math.floor(lsn / SEGMENT_BYTES) > Math.floor(heldLsn / SEGMENT_BYTES);
    return isInLaterSegment ? [{ type: "advance", name, lsn }] : [];
  });
  return [...drops.map((name) => ({ type: "drop", name }) as const), ...changes];
}

/**
 * Returns what a standby keeps: all that its primary keeps.
 *
 * @param redoLsn The standby's last checkpoint. After a failover, the others are rewound to that one or a later one.
 */
export function standbyNeedsOf(peers: readonly string[], primary: Slots, redoLsn: number): Needs {
  const names = [...(primary.has(ARCHIVE_SLOT) ? [ARCHIVE_SLOT] : []), ...peers];
  return new Map(names.map((name) => [name, Math.min(redoLsn, primary.get(name) ?? redoLsn)]));
}

/** How far the held WAL may grow before the agent has looked again, unless `disk` is larger. */
const UNWATCHED_BYTES = 4 * 2 ** 30;

interface Holding {
  readonly heldBytes: number;
  /** The database's `disk`. */
  readonly diskBytes: number;
  /** `wal_keep_size`, which the server keeps in any case. */
  readonly keptBytes: number;
}

/** Returns `max_slot_wal_keep_size`: the held WAL may take as much of the disk as it leaves free, above twice the reserve. */
export function walLimitOf(space: DiskSpace, { heldBytes, diskBytes, keptBytes }: Holding): number {
  const share = (heldBytes + space.freeBytes - 2 * reserveOf(space)) / 2;
  return Math.max(keptBytes, Math.min(share, heldBytes + Math.max(diskBytes, UNWATCHED_BYTES)));
}

/** Each change of the limit is a reload and a line in the server's log, so small ones are skipped. */
export function isLimitOutdated(currentBytes: number, limitBytes: number, heldBytes: number): boolean {
  return Math.abs(limitBytes - currentBytes) > Math.max(SEGMENT_BYTES, (currentBytes - heldBytes) / 8);
}
