import { APPENDS_IN_FLIGHT_BYTES_MAX, APPENDS_IN_FLIGHT_MAX } from "#shared/lib/limits.ts";

import { entryBytes } from "./raft-log.ts";
import type { Entry } from "./raft-messages.ts";

/**
 * The leader's replication state and flow control for one follower (dissertation §10.2.1; states as in "Progress" of
 * etcd's raft).
 *
 * - `probe`: the match point is unknown; one append is sent per append or heartbeat response.
 * - `replicate`: logs match up to `match`; appends are pipelined up to a window.
 * - `snapshot`: the follower needs compacted entries; no appends are sent until it has the snapshot.
 */
export class Progress {
  /** Last index known to be durable at the follower and equal to the leader's. */
  match = 0;
  /** First log index not yet sent to the follower. */
  next: number;
  /** Whether the follower responded within the last election timeout. */
  active: boolean;
  /** Ticks since the follower last responded or tracking started; updated on each heartbeat. */
  silentTicks = 0;
  /** Highest commit index sent to the follower. */
  sentCommit = 0;
  /** Latest heartbeat round that the follower acknowledged. */
  round = 0;
  /** Whether to send an append even without entries, to find where the logs match. */
  forceAppend = true;
  #state: "probe" | "replicate" | "snapshot" = "probe";
  #probeSent = false;
  /** True from a reconnect until the follower confirms its log, since its disk may have been rolled back. */
  #reconnected = false;
  /** In-flight appends, oldest first, with last index and approximate size. */
  #inFlight: { readonly last: number; readonly bytes: number }[] = [];
  #inFlightBytes = 0;

  constructor(next: number, active: boolean) {
    this.next = next;
    this.active = active;
  }

  /** Last index confirmed to be on the follower; 0 after a reconnect until it acknowledges again. */
  get confirmedMatch(): number {
    return this.#reconnected ? 0 : this.match;
  }

  get state(): "probe" | "replicate" | "snapshot" {
    return this.#state;
  }

  /** Whether appends are paused until the follower responds. */
  get paused(): boolean {
    switch (this.#state) {
      case "probe":
        return this.#probeSent;
      case "replicate":
        return (
          this.#inFlight.length >= APPENDS_IN_FLIGHT_MAX || this.#inFlightBytes >= APPENDS_IN_FLIGHT_BYTES_MAX
        );
      case "snapshot":
        return true;
    }
  }

  sent(entries: readonly Entry[]): void {
    this.forceAppend = false;
    if (this.#state === "probe") {
      this.#probeSent = true;
      return;
    }
    const last = entries.at(-1);
    if (last === undefined) return;
    this.next = last.index + 1;
    const bytes = entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
    this.#inFlight.push({ last: last.index, bytes });
    this.#inFlightBytes += bytes;
  }

  #releaseInFlight(count: number): void {
    for (const { bytes } of this.#inFlight.splice(0, count)) this.#inFlightBytes -= bytes;
  }

  /** Records that the follower's log matches up to this index. Returns whether `match` advanced. */
  acknowledged(index: number, servableFrom: number): boolean {
    this.#reconnected = false;
    const advanced = index > this.match;
    this.match = Math.max(this.match, index);
    this.next = Math.max(this.next, this.match + 1);
    if (this.#state === "replicate") {
      const open = this.#inFlight.findIndex(({ last }) => last > index);
      this.#releaseInFlight(open === -1 ? this.#inFlight.length : open);
    } else if (this.#state === "probe" ? index === this.match : this.match + 1 >= servableFrom) {
      this.#state = "replicate";
      this.next = this.match + 1;
    }
    return advanced;
  }

  /**
   * Handles a rejected append; `lastCandidate` is the highest index that may match. A rejection below `match` is stale
   * and ignored, except after a reconnect, when it means that the follower lost entries.
   */
  rejected(lastCandidate: number): void {
    if (this.#state === "snapshot" || (lastCandidate < this.match && !this.#reconnected)) return;
    this.match = Math.min(this.match, lastCandidate);
    this.sentCommit = Math.min(this.sentCommit, lastCandidate);
    const next = this.#state === "replicate" ? this.match + 1 : Math.min(this.next, lastCandidate + 1);
    this.probe(Math.max(this.match + 1, next));
  }

  markActive(): void {
    this.active = true;
    this.silentTicks = 0;
  }

  /** Handles a heartbeat response, which allows possibly lost appends to be resent. */
  onHeartbeatResponse(round: number, last: number): void {
    this.markActive();
    this.round = Math.max(this.round, round);
    if (this.#state === "probe") this.#probeSent = false;
    if (this.#state === "replicate" && this.paused) this.#releaseInFlight(1);
    if (this.match < last) this.forceAppend = true;
  }

  probe(next: number): void {
    this.#state = "probe";
    this.#probeSent = false;
    this.#releaseInFlight(this.#inFlight.length);
    this.next = next;
    this.forceAppend = true;
  }

  /** Pauses appends until the next heartbeat response. Also used after a failed snapshot fetch. */
  unreachable(): void {
    if (this.#state === "probe") return;
    this.probe(this.match + 1);
    this.#probeSent = true;
  }

  /** Probes the follower's log immediately on a new connection, since in-flight appends may have been lost. */
  connected(): void {
    if (this.#state === "replicate") this.probe(this.match + 1);
    this.#reconnected = true;
    if (this.#state === "snapshot") return;
    this.#probeSent = false;
    this.forceAppend = true;
  }

  /** Pauses appends while the follower fetches a snapshot. */
  awaitSnapshot(): void {
    this.#state = "snapshot";
    this.#releaseInFlight(this.#inFlight.length);
    this.forceAppend = false;
  }
}
