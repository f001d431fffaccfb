import { assert } from "#shared/lib/assert.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { APPEND_BYTES_MAX } from "#shared/lib/limits.ts";

import { ConfigHistory } from "./voter-config-change.ts";
import { RaftLog } from "./raft-log.ts";
import type { Entry, Message, SnapshotMeta, VoterConfig } from "./raft-messages.ts";
import type { Progress } from "./follower-progress.ts";
import { isVoter } from "./quorum.ts";
import type { ReadQueue } from "./read-index-queue.ts";
import type { CoreOptions, CoreStart, HardState, ReadState } from "./raft-interface.ts";

export interface Campaign {
  readonly name: "pre_candidate" | "candidate";
  readonly votes: Map<MemberId, boolean>;
}

export interface LeaderState {
  readonly name: "leader";
  /** Replication progress of every other voter and learner in the latest configuration. */
  readonly progress: Map<MemberId, Progress>;
  readonly reads: ReadQueue;
  /** The member leadership is being handed to, and for how many ticks. */
  transfer: { readonly to: MemberId; ticks: number } | null;
  ticksSinceHeartbeat: number;
  heartbeatDue: boolean;
}

export type RoleState = { readonly name: "follower" } | Campaign | LeaderState;

/**
 * Raft state shared by the follower, candidate and leader code. It does no I/O: messages and read results queue up
 * until the driver takes them.
 */
export class CoreState {
  readonly id: MemberId;
  readonly options: CoreOptions;
  readonly appendBytesMax: number;
  readonly log: RaftLog;
  readonly configs = new ConfigHistory();
  role: RoleState = { name: "follower" };
  term: number;
  vote: MemberId | null;
  /** The leader of the current term, which may be this member, or null if unknown. */
  leader: MemberId | null = null;
  /** Ticks since the last leader message, granted vote or campaign start. On a leader, since the last quorum check. */
  elapsed = 0;
  /** Election timeout in ticks, randomized on each reset so that split votes do not repeat (§3.4). */
  timeout = 0;
  /** A received snapshot that is not durable yet. */
  incoming: SnapshotMeta | null = null;
  /** Index of the snapshot that the current leader offered to this follower, or 0. */
  offered = 0;
  /** Term and vote known to be on disk. */
  durable: { readonly term: number; readonly vote: MemberId | null };
  /** Outgoing messages: `sendNow` may go before the state is persisted, `sendAfter` only afterwards. */
  sendNow: Message[] = [];
  sendAfter: Message[] = [];
  reads: ReadState[] = [];

  constructor(options: CoreOptions, start: CoreStart) {
    assert(options.electionTicks > options.heartbeatTicks, "several heartbeats fit into an election timeout");
    this.id = options.id;
    this.options = options;
    this.appendBytesMax = options.appendBytesMax ?? APPEND_BYTES_MAX;
    this.log = new RaftLog(start);
    const { hardState, snapshot } = start;
    const known = Math.max(hardState.term, snapshot?.term ?? 0, this.log.lastTerm);
    this.term = known;
    this.vote = known === hardState.term ? hardState.vote : null;
    this.durable = { term: hardState.term, vote: hardState.vote };
    if (snapshot !== null) this.configs.restored(snapshot.index, snapshot.config);
    const after = Math.max(snapshot?.index ?? 0, this.log.first - 1);
    for (const entry of this.log.slice(after + 1, this.log.last)) {
      this.configs.appended(entry);
    }
    this.resetTimer();
  }

  get config(): VoterConfig {
    return this.configs.current;
  }

  get hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.log.commit };
  }

  /**
   * Whether this member may campaign: it is a voter and has no snapshot pending. A removed voter qualifies until its
   * removal commits, since the others may lack that entry and be unable to win against its longer log (§4.2.2, figure
   * 4.6).
   */
  get electable(): boolean {
    const voter = isVoter(this.config, this.id) || isVoter(this.configs.at(this.log.commit), this.id);
    return voter && this.incoming === null;
  }

  /** Whether a leader was active within the minimum election timeout, so vote requests are refused (§4.2.3). */
  get hasLiveLeader(): boolean {
    return this.leader === this.id || (this.leader !== null && this.elapsed < this.options.electionTicks);
  }

  resetTimer(): void {
    this.elapsed = 0;
    const { electionTicks, random } = this.options;
    this.timeout = electionTicks + Math.floor((random() * electionTicks) / 2);
  }

  /** Becomes a follower in the same or a higher term. Pending reads on a former leader fail and must be retried. */
  becomeFollower(term: number, leader: MemberId | null): void {
    assert(term >= this.term, "terms never fall");
    if (this.role.name === "leader") {
      for (const context of this.role.reads.abandon()) this.reads.push({ context, index: null });
    }
    if (term > this.term) {
      this.term = term;
      this.vote = null;
    }
    if (leader !== this.leader || leader === null) this.offered = 0;
    this.role = { name: "follower" };
    this.leader = leader;
    this.resetTimer();
  }

  /** Appends entries to the log. Configuration entries take effect immediately. */
  append(entries: readonly Entry[]): void {
    this.log.append(entries);
    for (const entry of entries) this.configs.appended(entry);
  }

  /** Removes an uncommitted tail of the log, and the voter configurations in it. */
  truncate(from: number): void {
    this.log.truncate(from);
    this.configs.truncated(from);
  }
}
