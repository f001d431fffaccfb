import type { Clock } from "#agent/ports/clock.ts";
import type { Message } from "#shared/cluster/consensus/raft-messages.ts";
import type { MemberId } from "#shared/lib/ids.ts";

const HOLD_MS_MAX = 2;
/**
 * A commit of this many entries is announced immediately, so the follower applies them in parallel with the leader
 * instead of while saving the next batch.
 */
const IMMEDIATE_ENTRIES_MIN = 16;

type CommitMessage = Extract<Message, { type: "commit" }>;

interface Held {
  readonly message: CommitMessage;
  readonly sinceMs: number;
}

interface Deps {
  readonly clock: Clock;
  readonly send: (message: Message) => void;
}

/**
 * Delays the leader's commit notifications to followers. Under load the next append soon carries the same commit index,
 * so most are never sent, saving one packet per follower per write. A follower whose client awaits the write is
 * notified immediately; one with a read barrier gets the index from the barrier's heartbeat.
 */
export class CommitNotices {
  readonly #deps: Deps;
  readonly #held = new Map<MemberId, Held>();
  /** For each member, the log index that one of its clients is waiting for. */
  readonly #awaited = new Map<MemberId, number>();
  /** The newest commit index that each member was sent. */
  readonly #newest = new Map<MemberId, number>();
  #timerRunning = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Marks a log index as awaited by a client of this member, so its commit is announced without delay. */
  markAwaited(member: MemberId, index: number): void {
    this.#awaited.set(member, Math.max(index, this.#awaited.get(member) ?? 0));
    const held = this.#held.get(member);
    if (held !== undefined && held.message.commit >= index) this.#release(member, held);
  }

  /**
   * Sends a Raft message, or holds it back if it is a commit notification that can wait. Drops a held notification that
   * this message makes redundant.
   */
  send(message: Message): void {
    if (message.type === "commit" && !this.#isAwaited(message) && !this.#isLarge(message)) {
      this.#held.set(message.to, { message, sinceMs: this.#deps.clock.monotonicMs() });
      if (!this.#timerRunning) void this.#releaseExpired();
      return;
    }
    if (message.type === "append" || message.type === "heartbeat" || message.type === "commit") {
      this.#sent(message.to, message.commit);
    }
    this.#deps.send(message);
  }

  drop(): void {
    this.#held.clear();
    this.#awaited.clear();
    this.#newest.clear();
  }

  #isAwaited({ to, commit }: CommitMessage): boolean {
    const index = this.#awaited.get(to);
    return index !== undefined && index <= commit;
  }

  #isLarge({ to, commit }: CommitMessage): boolean {
    return commit - (this.#newest.get(to) ?? 0) >= IMMEDIATE_ENTRIES_MIN;
  }

  #sent(member: MemberId, commit: number): void {
    this.#newest.set(member, commit);
    const held = this.#held.get(member);
    if (held !== undefined && held.message.commit <= commit) this.#held.delete(member);
    const index = this.#awaited.get(member);
    if (index !== undefined && index <= commit) this.#awaited.delete(member);
  }

  #release(member: MemberId, { message }: Held): void {
    this.#held.delete(member);
    this.#sent(member, message.commit);
    this.#deps.send(message);
  }

  async #releaseExpired(): Promise<void> {
    this.#timerRunning = true;
    while (this.#held.size > 0) {
      await this.#deps.clock.sleep(HOLD_MS_MAX);
      const now = this.#deps.clock.monotonicMs();
      for (const [member, held] of this.#held) {
        if (now - held.sinceMs >= HOLD_MS_MAX) this.#release(member, held);
      }
    }
    this.#timerRunning = false;
  }
}
