import type { Connection } from "@libp2p/interface";
import { JOIN_EXCHANGE_MS_MAX, JOIN_CONNECTIONS_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { sourceOfConnection } from "./multiaddrs.ts";

const FIRST_STREAM_TIMEOUT_MS = 5000;

interface Tracked {
  /** Releases a non-member's connection slot. Null for members, which need none. */
  readonly release: (() => void) | null;
  timer: NodeJS.Timeout;
  isJoining?: true;
}

/**
 * Tracks inbound connections that are not (yet) member links. Each has a deadline and non-members are capped, so that
 * clients cannot exhaust the agent and one address cannot lock out the rest.
 */
export class InboundLimiter {
  readonly #tracked = new Map<Connection, Tracked>();
  readonly #nonMemberSlots = new FairShareLimiter(JOIN_CONNECTIONS_MAX);

  hasCapacity(source: string): boolean {
    return this.#nonMemberSlots.hasCapacity(source);
  }

  /** Tracks a new inbound connection, aborting it if the non-member limit is reached. */
  track(connection: Connection, isNonMember: boolean): void {
    const release = isNonMember ? this.#nonMemberSlots.take(sourceOfConnection(connection)) : null;
    if (isNonMember && release === null) {
      connection.abort(new Error("too many connections from non-members"));
      return;
    }
    const timer = this.#deadline(connection, FIRST_STREAM_TIMEOUT_MS, "no request was received in time");
    this.#tracked.set(connection, { release, timer });
  }

  /** Extends the deadline when the connection opens the join protocol; only once, however many streams it opens. */
  startJoin(connection: Connection): void {
    const tracked = this.#tracked.get(connection);
    if (tracked === undefined || tracked.isJoining) return;
    tracked.isJoining = true;
    clearTimeout(tracked.timer);
    tracked.timer = this.#deadline(connection, JOIN_EXCHANGE_MS_MAX, "the join exchange timed out");
  }

  /** Stops tracking a connection that has closed or become a member link. */
  untrack(connection: Connection): void {
    const tracked = this.#tracked.get(connection);
    if (tracked === undefined) return;
    clearTimeout(tracked.timer);
    this.#tracked.delete(connection);
    tracked.release?.();
  }

  close(): void {
    for (const connection of this.#tracked.keys()) this.untrack(connection);
  }

  #deadline(connection: Connection, ms: number, reason: string): NodeJS.Timeout {
    return setTimeout(() => connection.abort(new Error(reason)), ms).unref();
  }
}
