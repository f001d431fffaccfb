import type { Refusal } from "#shared/errors/kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { ClusterInfo } from "#shared/registry/records/cluster.ts";
import type { Weights } from "#shared/registry/records/zone.ts";
import type { Collections, Counters, Topic } from "./tables.ts";

/** The small, flat object that a successful command returns to its caller. */
export type ResultValue = { readonly [key: string]: number | string };

/** A command's result, identical on every agent. */
export type CommandResult<A = ResultValue> =
  | { readonly ok: true; readonly value: A }
  | { readonly ok: false; readonly refusal: Refusal };

/** A command's result, and the index of the entry that produced it. */
export interface StoredResult {
  readonly index: number;
  readonly result: CommandResult;
}

/** Tracks one agent's commands for at-most-once execution (Raft dissertation §6.3). */
export interface Session {
  readonly session: number;
  readonly ack: number;
  /** Results of the agent's unacknowledged commands (at or above `ack`), by sequence number. */
  readonly results: Map<number, StoredResult>;
}

export interface IdempotencyRecord {
  readonly digest: string;
  readonly index: number;
  /** Elapsed log time (`RegistryState.elapsedMs`) when the idempotency key's result was stored. */
  readonly elapsedMs: number;
  readonly result: CommandResult;
}

/**
 * The cluster's replicated state at one log index. Only `applyEntry` in apply-entry.ts changes it, in place and
 * synchronously, so readers always see a single index. Records are immutable, so readers may retain them. Collections
 * and counters are defined in tables.ts.
 */
export interface RegistryState extends Collections, Counters {
  /** The rules level at which entries are applied; see rules-level.ts. */
  level: number;
  /** Index, term and log time of the last applied entry. */
  index: number;
  term: number;
  at: EpochMs;
  /**
   * Elapsed log time, excluding clock jumps: an entry adds at most `LOG_TIME_JUMP_MS_MAX`, so a leader whose clock jumps
   * ahead expires nothing early. Lags behind after idle periods.
   */
  elapsedMs: number;
  cluster: ClusterInfo | null;
  weights: Weights;
  /** Permanently removed peer IDs, with the log index of their removal. */
  readonly tombstones: Map<MemberId, number>;
  readonly sessions: Map<MemberId, Session>;
  /** Idempotency keys, oldest first. */
  readonly keys: Map<string, IdempotencyRecord>;
  /** Maps each record's `topic/id` to the index of its last change, for ETags and preconditions. */
  readonly versions: Map<string, number>;
  /** Index of the last change of any record of a topic, deletions included; 0 before the first. */
  readonly topicVersions: Record<Topic, number>;
  readonly fingerprint: Fingerprint;
}

/** Incrementally maintained parts of the state hash; see state-hash.ts. */
interface Fingerprint {
  /** Hash of each record, by `topic/id`. */
  readonly recordHashes: Map<string, number>;
  /** Sum of all record hashes, modulo 2^52. */
  sum: number;
  /** Hash chain over the results of all applied entries. */
  chain: string;
}

export function versionKey(topic: Topic, id: string): string {
  return `${topic}/${id}`;
}

/** A change to one record, as delivered to watchers and event streams. */
export interface Change {
  readonly index: number;
  readonly at: EpochMs;
  readonly topic: Topic;
  readonly op: "set" | "delete";
  /** The changed record's key as a string; empty for the topics `cluster` and `weights`. */
  readonly id: string;
}
