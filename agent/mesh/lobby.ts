import type { Connection } from "@libp2p/interface";
import { JOIN_CONVERSATION_MS_MAX, JOIN_STRANGERS_MAX } from "#shared/lib/limits.ts";
import { Shares } from "#shared/lib/shares.ts";
import { sourceOfCaller } from "./addresses.ts";

/** Time allowed for an inbound connection to open its first stream. */
const SILENCE_MS_MAX = 5000;

interface Visit {
  /** Releases a non-member's connection slot. Null for members, which need none. */
  readonly release: (() => void) | null;
  timer: NodeJS.Timeout;
  isJoining?: true;
}

/**
 * Tracks inbound connections that are not (yet) member links. Each has a deadline and non-members are capped, so that
 * clients cannot exhaust the agent and one address cannot lock out the rest.
 */
export class Lobby {
  readonly #visits = new Map<Connection, Visit>();
  readonly #strangers = new Shares(JOIN_STRANGERS_MAX);

  /** Returns whether another non-member connection from this source would be accepted. */
  hasRoom(source: string): boolean {
    return this.#strangers.hasRoom(source);
  }

  /** Tracks a new inbound connection, aborting it if the non-member limit is reached. */
  enter(connection: Connection, stranger: boolean): void {
    const release = stranger ? this.#strangers.take(sourceOfCaller(connection)) : null;
    if (stranger && release === null) {
      connection.abort(new Error("too many strangers"));
      return;
    }
    this.#visits.set(connection, {
      release,
      timer: this.#deadline(connection, SILENCE_MS_MAX, "nothing was asked for"),
    });
  }

  /** Extends the deadline when the connection opens the join protocol; only once, however many streams it opens. */
  converse(connection: Connection): void {
    const visit = this.#visits.get(connection);
    if (visit === undefined || visit.isJoining) return;
    visit.isJoining = true;
    clearTimeout(visit.timer);
    visit.timer = this.#deadline(connection, JOIN_CONVERSATION_MS_MAX, "the conversation took too long");
  }

  /** Stops tracking a connection that has closed or become a member link. */
  leave(connection: Connection): void {
    const visit = this.#visits.get(connection);
    if (visit === undefined) return;
    clearTimeout(visit.timer);
    this.#visits.delete(connection);
    visit.release?.();
  }

  close(): void {
    for (const connection of this.#visits.keys()) this.leave(connection);
  }

  #deadline(connection: Connection, ms: number, reason: string): NodeJS.Timeout {
    const timer = setTimeout(() => connection.abort(new Error(reason)), ms);
    timer.unref();
    return timer;
  }
}
