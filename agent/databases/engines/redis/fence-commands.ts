// Redis is fenced while `min-replicas-to-write` is unreachable, which makes it reject writes with NOREPLICAS. Some
// clients never recover from that error, so a primary whose role is changing *holds* writes instead: they wait in
// `CLIENT PAUSE`. Redis checks the replica count before the pause, so a hold also turns that check off.

export type Command = readonly string[];

/** Redis refuses writes while fewer replicas than this are connected. */
export const REPLICAS_NEEDED = "min-replicas-to-write";
/** An unreachable replica count, which blocks all client writes. The largest value that Redis accepts. */
export const FENCE_REPLICA_COUNT = "2147483647";
/** Setting `min-replicas-max-lag` to zero disables `min-replicas-to-write`. */
export const REPLICA_LAG = "min-replicas-max-lag";

/** A hold must never end by itself, but `CLIENT PAUSE` requires a timeout: 35 years. */
const FOREVER = 2 ** 40;

/** Needs Redis 6.2. Never shortens a pause that is in effect. */
export const pauseWrites = (ms: number): Command => ["CLIENT", "PAUSE", String(ms), "WRITE"];

export const rejectWrites = (lag: string): readonly Command[] => [
  ["CONFIG", "SET", REPLICA_LAG, lag],
  ["CONFIG", "SET", REPLICAS_NEEDED, FENCE_REPLICA_COUNT],
];

export const HOLD_WRITES: readonly Command[] = [pauseWrites(FOREVER), ...rejectWrites("0")];

/** Safe at any time: a fenced Redis goes back to rejecting writes. */
export const endHold = (lag: string): readonly Command[] => [
  ["CONFIG", "SET", REPLICA_LAG, lag],
  ["CLIENT", "UNPAUSE"],
];

/** Closes all connections except replication links and the sender's. */
export const DISCONNECT_CLIENTS: readonly Command[] = [
  ["CLIENT", "KILL", "TYPE", "normal"],
  ["CLIENT", "KILL", "TYPE", "pubsub"],
];
