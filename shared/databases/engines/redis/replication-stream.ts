import type { Position } from "#shared/model/engine-status.ts";
import { isAtOrAfter, splitPosition } from "#shared/model/replication-positions.ts";

/**
 * Allowance for data that a Redis primary has replicated since its last recorded position but does not persist: a PING
 * every 10 s.
 */
export const UNWRITTEN_BYTES = 1024;
export const PING_BYTES = 14;
/** Size of the `SELECT` that an append-only file may have where the replication stream has none. */
export const SELECT_BYTES = 23;

/** What a Redis reports of its replication stream. */
interface RedisStream {
  readonly position: Position;
  readonly forkedAt?: Position | null | undefined;
  readonly backlogFrom?: number | null | undefined;
}

/** Whether a Redis has all the writes of a replica at this position. */
export function continuesFrom({ position, forkedAt }: RedisStream, replica: Position): boolean {
  return isAtOrAfter(position, replica) || (typeof forkedAt === "string" && isAtOrAfter(forkedAt, replica));
}

/** Whether a Redis's backlog has everything that a replica at this position lacks. */
export function allowsPartialSync(stream: RedisStream, replica: Position): boolean {
  return continuesFrom(stream, replica) && splitPosition(replica).offset >= (stream.backlogFrom ?? Infinity);
}
