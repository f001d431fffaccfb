import type { Entry, Message, SnapshotMeta, VoterConfig } from "./raft-messages.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** Raft state persisted alongside the log (dissertation, figure 3.1). `commit` is only an optimization. */
export interface HardState {
  readonly term: number;
  readonly vote: MemberId | null;
  readonly commit: number;
}

export type Role = "follower" | "pre_candidate" | "candidate" | "leader";

export interface CoreStatus {
  readonly id: MemberId;
  readonly role: Role;
  readonly term: number;
  readonly vote: MemberId | null;
  readonly leader: MemberId | null;
  readonly commit: number;
  readonly applied: number;
  readonly firstIndex: number;
  readonly lastIndex: number;
  readonly lastTerm: number;
  readonly config: VoterConfig;
  /** Index of the log entry that the voter configuration came from; it may be uncommitted. */
  readonly configIndex: number;
  /** The member leadership is being handed to, if any. */
  readonly transferee: MemberId | null;
  /** Leader only: replication progress and recent activity of each other voter and learner. */
  readonly progress: ReadonlyMap<
    MemberId,
    { readonly match: number; readonly next: number; readonly active: boolean }
  >;
}

/** Result of a read index request: the reader identified by `context` may read once `index` is applied. */
export interface ReadState {
  readonly context: string;
  /** The read index, or null if leadership was lost before it was confirmed; the reader must retry. */
  readonly index: number | null;
}

/**
 * Output of the Raft core, which the driver processes in this order:
 * 1. Send `sendNow`; a leader's appends and heartbeats need not wait for its disk (§10.2.1).
 * 2. Durably install the fetched `snapshot`, if any, replacing log and state.
 * 3. Persist `truncateFrom`, `entries` and `hardState` in ONE write, synced if `mustSync`.
 * 4. Send `sendAfter`: votes and acknowledgements that depend on step 3.
 * 5. Apply `committed` in order, after step 2 but possibly before step 3, as it is already durable locally. Serve
 *   `reads` once their index is applied.
 * 6. Call `core.advance(ready)` before requesting the next `Ready`.
 */
export interface Ready {
  readonly sendNow: readonly Message[];
  readonly snapshot: SnapshotMeta | null;
  readonly truncateFrom: number | null;
  readonly entries: readonly Entry[];
  readonly hardState: HardState | null;
  readonly mustSync: boolean;
  readonly sendAfter: readonly Message[];
  readonly committed: readonly Entry[];
  readonly reads: readonly ReadState[];
}

export type ProposeResult =
  | { readonly ok: true; readonly index: number; readonly term: number }
  | {
      readonly ok: false;
      readonly reason: "not_leader" | "transferring" | "overloaded";
      readonly leader: MemberId | null;
    };

export type ConfigChangeResult =
  | { readonly ok: true; readonly index: number }
  | {
      readonly ok: false;
      readonly reason:
        | "not_leader"
        | "transferring"
        | "change_in_progress"
        | "no_entry_of_this_term_committed"
        | "no_voters"
        | "unchanged";
    };

/** Stored state from which the Raft core starts. A newly joined member has no snapshot and no entries. */
export interface CoreStart {
  readonly hardState: HardState;
  readonly snapshot: SnapshotMeta | null;
  /** Retained log entries in order; they may begin at or before `snapshot.index + 1`, without a gap. */
  readonly entries: readonly Entry[];
  /** Index up to which the state machine given to the driver already holds everything (normally `snapshot.index`). */
  readonly applied: number;
}

export interface CoreOptions {
  readonly id: MemberId;
  /** Minimum election timeout in ticks. Each actual timeout is random, up to 1.5 times this. */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /** The Raft core's only source of randomness: a number in [0, 1). */
  readonly random: () => number;
  /** About how many bytes of entries one append carries at most; `APPEND_BYTES_MAX` when left out. */
  readonly appendBytesMax?: number;
}

/**
 * The consensus core as its driver sees it: no clock, no disk, no network. Every method is synchronous and only changes
 * the core's own state; what has to happen outside comes out of `ready()`.
 */
export interface Consensus {
  /** One tick of logical time has passed (the driver decides how long a tick is). */
  tick(): void;
  /** Returns how many upcoming ticks have no effect unless other input arrives; Infinity if none will have any. */
  idleTicks(): number;
  /** Returns whether the Raft core would process the message, i.e. its sender is a known consensus participant. */
  accepts(message: Message): boolean;
  /**
   * A message from a member, already checked against its schema and against the identity of its sender. After a `snapshot`
   * message whose `meta.index` lies above `status().commit` the driver fetches the body and calls `installSnapshot`; the offer
   * is repeated while it is needed, so one fetch at a time is enough.
   */
  step(message: Message): void;
  /** Leader only: appends one entry of kind `command` for each text, in order, all or none. */
  propose(data: readonly string[]): ProposeResult;
  /** Leader only: asks for this set of voters and learners; goes through a joint configuration when needed (§4.3). */
  changeConfig(target: {
    readonly voters: readonly MemberId[];
    readonly learners: readonly MemberId[];
  }): ConfigChangeResult;
  /** Leader only: hands leadership to a voter that is caught up or soon will be (§3.10). False if it cannot begin. */
  transferTo(member: MemberId): boolean;
  /** Leader only: requests a read index, delivered in `Ready.reads`. False if not leader or overloaded. */
  readIndex(context: string): boolean;
  /**
   * Adds committed entries pulled from any member, replacing a conflicting uncommitted tail. They must be in order and
   * start at or before `status().commit + 1`.
   *
   * `gap`: they start later, so the logs are not known to match. Fetch a snapshot or pull from `commit + 1`, never
   * `lastIndex + 1`, since uncommitted entries may conflict.
   * `contradiction`: a different local entry has the same index and is committed or has the same term. Raft never
   * produces this; one of the disks was rolled back.
   */
  feed(entries: readonly Entry[], commit: number): "taken" | "gap" | "nothing_new" | "contradiction";
  /** A snapshot's body has been fetched and verified; it will come out of the next Ready to be installed. False: it is not newer than what is here. */
  installSnapshot(meta: SnapshotMeta): boolean;
  /** Reports a new connection to a member. A leader immediately sends it an append. */
  connected(member: MemberId): void;
  /**
   * Reports a lost connection, which usually means that the member's process ended. If it was the leader, followers
   * start staggered pre-votes early; those still in contact with the leader refuse.
   */
  disconnected(member: MemberId): void;
  /** Leader only: a follower could not be reached, or failed to fetch its snapshot; probe it gently. */
  reportUnreachable(member: MemberId): void;
  /** Discards log entries up to `upTo`, which the durable snapshot `meta` must cover. */
  compact(meta: SnapshotMeta, upTo: number): void;
  /** Committed entries from an index on, at most about maxBytes of data (at least one if there is one); null if already compacted. */
  committedFrom(index: number, maxBytes: number): readonly Entry[] | null;
  /** Term of the entry at an index; null if unknown here (compacted, or not yet there). */
  termAt(index: number): number | null;
  /** Returns the voter configuration at the applied index, for snapshot metadata. */
  appliedConfig(): VoterConfig;
  hasReady(): boolean;
  ready(): Ready;
  advance(ready: Ready): void;
  status(): CoreStatus;
}
