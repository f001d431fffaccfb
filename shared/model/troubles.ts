import { Type, type Static } from "typebox";

import { TROUBLE_CHARS_MAX } from "#shared/lib/limits.ts";

/** What only its host can know to be wrong. Host-owned, gossiped when it begins or ends; shared/issues makes issues of it. */
export const Trouble = Type.Object({
  /** See TroubleKind; newer agents may tell of others. */
  kind: Type.String({ maxLength: 64 }),
  /** Which database, instance or folder; empty: the agent itself. */
  of: Type.String({ maxLength: 4096 }),
  why: Type.String({ maxLength: TROUBLE_CHARS_MAX }),
  /** By the host's clock. Milliseconds since the epoch. */
  since: Type.Number(),
});
export type Trouble = Readonly<Static<typeof Trouble>>;

export type TroubleKind =
  | "halted"
  | "behind"
  | "disk_full"
  | "disk_filling"
  | "certificate_expired"
  | "certificate_expiring"
  | "certificate_older"
  | "authority_constrained"
  | "authority_unreadable"
  | "backup_failed"
  | "logins_unreadable"
  | "database_down"
  | "database_adrift"
  | "database_full"
  | "database_faulty"
  | "database_backup_late"
  | "database_backup_failed"
  | "instance_failing";
