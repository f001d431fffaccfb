// Sizes Redis's replication buffers. A full sync takes time in proportion to the data, and so they grow with it.

const MIB = 2 ** 20;

/** `min` is Redis's default. `share` is of the memory limit. */
const BACKLOG = { share: 1 / 32, min: MIB, max: 1024 * MIB, unlimited: 32 * MIB };
const REPLICA_BUFFER = { share: 1 / 2, min: 256 * MIB, hostShare: 1 / 8 };

export interface RedisMemory {
  /** `maxmemory`, or null for none. */
  readonly limitBytes: number | null;
  /** The memory that counts against the limit, without the backlog. Null while Redis loads its data. */
  readonly usedBytes: number | null;
  /** The current `repl-backlog-size`. */
  readonly backlogBytes: number;
  /** Whether Redis may evict any key, so that being full is its normal state. */
  readonly isCache: boolean;
}

/**
 * Returns the backlog's size. It counts against the memory limit, so it grows only into a quarter of the free memory,
 * and shrinks once it takes half. In between it stays, because a resize empties it before Redis 7.0.
 */
export function backlogBytesFor({ limitBytes, usedBytes, backlogBytes, isCache }: RedisMemory): number {
  if (limitBytes === null) return BACKLOG.unlimited;
  if (usedBytes === null) return backlogBytes;
  const full = Math.min(limitBytes * BACKLOG.share, BACKLOG.max);
  const free = limitBytes - usedBytes;
  let fitting = full;
  while (fitting > BACKLOG.min && fitting > free / 4) fitting /= 2;
  const mayStay = backlogBytes <= full && (isCache || backlogBytes <= free / 2);
  return Math.max(BACKLOG.min, Math.floor(fitting), mayStay ? backlogBytes : 0);
}

/** Returns how many bytes of writes a primary holds for a replica that syncs or lags. They are outside `maxmemory`. */
export function replicaBufferBytesFor(limitBytes: number | null, hostBytes = 0): number {
  const { share, hostShare, min } = REPLICA_BUFFER;
  return Math.max(min, Math.floor(limitBytes === null ? hostBytes * hostShare : limitBytes * share));
}
