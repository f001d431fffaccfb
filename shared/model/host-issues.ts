import { Type, type Static } from "typebox";

import { HOST_ISSUE_CHARS_MAX } from "#shared/lib/limits.ts";

/** A problem that only its host, or the leader, detects. Gossiped when it starts or ends, as input for shared/issues. */
export const HostIssue = Type.Object({
  /** A `HostIssueKind`, although newer agents may report other kinds. */
  kind: Type.String({ maxLength: 64 }),
  /** The database, instance or directory that the issue affects. Empty for the agent itself. */
  of: Type.String({ maxLength: 4096 }),
  why: Type.String({ maxLength: HOST_ISSUE_CHARS_MAX }),
  /** The cause, where a remedy depends on it. Newer agents may report further ones. */
  cause: Type.Optional(Type.String({ maxLength: 64 })),
  /** When the issue started, in epoch milliseconds by the host's clock. */
  since: Type.Number(),
});
export type HostIssue = Readonly<Static<typeof HostIssue>>;

export type HostIssueKind =
  | "halted"
  | "behind"
  | "leader_overloaded"
  | "disk_full"
  | "disk_filling"
  | "certificate_expired"
  | "certificate_expiring"
  | "certificate_older"
  | "authority_constrained"
  | "authority_unreadable"
  | "backup_failed"
  | "backup_gap"
  | "notification_failed"
  | "leftovers"
  | "files_replaced"
  | "firewall_failed"
  | "tunnel_missing"
  | "tunnel_blocked"
  | "logins_unreadable"
  | "logins_lost"
  | "secret_lost"
  | "image_file_lost"
  | "database_empty"
  | "database_down"
  | "database_adrift"
  | "database_needs_resync"
  | "database_unchecked"
  | "database_unwritable"
  | "database_full"
  | "database_faulty"
  | "database_damaged"
  | "database_repaired"
  | "database_lagging"
  | "database_outgrown"
  | "database_wraparound"
  | "database_dropped"
  | "database_connections_full"
  | "database_backup_late"
  | "database_backup_failed"
  | "sharding_no_application"
  | "sharding_not_bootstrapped"
  | "sharding_unreachable"
  | "sharding_buckets_missing"
  | "sharding_buckets_doubled"
  | "sharding_move_stuck"
  | "sharding_shard_waiting"
  | "sharding_router_disconnected"
  | "sharding_router_faulty"
  | "sharding_alert"
  | "instance_failing"
  | "instance_unhealthy";
