import type { Connection } from "@libp2p/interface";
import { JOIN_CONVERSATION_MS_MAX, JOIN_STRANGERS_MAX } from "#shared/lib/limits.ts";
import { Shares } from "#shared/lib/shares.ts";
import { sourceOfCaller } from "./addresses.ts";

/** How long a caller may take to say what it wants. Milliseconds. */
const SILENCE_MS_MAX = 5000;

interface Visit {
  /** Gives a stranger's place back; a member needs none. */
  readonly release: (() => void) | null;
  timer: NodeJS.Timeout;
  isJoining?: true;
}

/**
 * Inbound connections that are no link of a member: not yet, or never. Each has a deadline, and strangers are few, so that
 * whoever can reach the port cannot fill the agent, nor one address keep all others out.
 */
export class Lobby {
  readonly #visits = new Map<Connection, Visit>();
  readonly #strangers = new Shares(JOIN_STRANGERS_MAX);

  /** Whether another stranger from there is let in now. */
  hasRoom(source: string): boolean {
    return this.#strangers.hasRoom(source);
  }

  /** A caller has come. `stranger`: it is not a member. */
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

  /** It opened the join protocol: it has the time of one conversation, however many streams it opens. */
  converse(connection: Connection): void {
    const visit = this.#visits.get(connection);
    if (visit === undefined || visit.isJoining) return;
    visit.isJoining = true;
    clearTimeout(visit.timer);
    visit.timer = this.#deadline(connection, JOIN_CONVERSATION_MS_MAX, "the conversation took too long");
  }

  /** It is a member's link now, or gone. */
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
