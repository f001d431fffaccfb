// After a full sync a replica has no usable append-only file (AOF) until it has rewritten it, yet WAIT counts the replica. INFO shows that
// rewrite like a routine one, during which the old file stays valid. So a server counts as durable once it has been seen without any rewrite,
// and stays so until the primary serves another sync.

/** The state of a Redis server, from the sections replication, persistence and stats of `INFO`. */
export interface ServerState {
  readonly replicationId: string;
  readonly offset: number;
  /** Replicas only: whether the last sync has finished and the link is up. */
  readonly isLinked: boolean;
  readonly hasCompleteAof: boolean;
  /** Primaries only: the number of connected replicas, and of syncs started. */
  readonly replicas: number;
  readonly syncs: number;
}

/** Parses `INFO` output. Numbers from a missing section are NaN. */
export function serverStateOf(info: string): ServerState {
  const field = (name: string): string | undefined => {
    const at = info.indexOf(`\n${name}:`);
    return at === -1 ? undefined : info.slice(at + name.length + 2, info.indexOf("\r", at));
  };
  const isIdle = field("aof_rewrite_in_progress") === "0" && field("aof_rewrite_scheduled") === "0";
  return {
    replicationId: field("master_replid") ?? "",
    offset: Number(field("slave_repl_offset") ?? field("master_repl_offset")),
    isLinked: field("master_link_status") === "up",
    hasCompleteAof: field("aof_enabled") === "1" && isIdle,
    replicas: Number(field("connected_slaves")),
    syncs: Number(field("sync_full")) + Number(field("sync_partial_ok")),
  };
}

/** How far a replica has the primary's writes on disk. Valid while the primary's count of syncs is `syncs`. */
export interface Durable {
  readonly syncs: number;
  readonly offset: number;
}

/** Returns a replica's durable offset, or null if it may lose acknowledged writes. Read `primary` first. */
export function durableAfter(
  before: Durable | null,
  primary: ServerState,
  replica: ServerState,
): Durable | null {
  const follows = replica.isLinked && replica.replicationId === primary.replicationId;
  const hasAof = replica.hasCompleteAof || before?.syncs === primary.syncs;
  return follows && hasAof ? { syncs: primary.syncs, offset: replica.offset } : null;
}
