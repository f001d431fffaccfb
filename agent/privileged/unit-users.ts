import { createHash } from "node:crypto";

/** The UIDs and GIDs of workloads' units: a range that systemd's docs/UIDS-GIDS leaves unassigned. */
export const UNIT_USERS = { first: 0x70_00_00_00, last: 0x7f_ff_ff_ff };

export function userOf(unit: string): number {
  const hash = createHash("sha256").update(unit).digest().readUInt32BE();
  return UNIT_USERS.first + (hash & (UNIT_USERS.last - UNIT_USERS.first));
}
