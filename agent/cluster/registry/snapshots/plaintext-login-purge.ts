import type { Clock } from "#agent/ports/clock.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import { holdsClearLogins, loginKeyOf } from "#shared/registry/queries/database-login-encryption.ts";

const SCAN_INTERVAL_MS = 1000;

/**
 * Tracks plaintext database logins, written by agents that could not encrypt them, that remain in old log entries and
 * snapshots. Once the state has none left, a new snapshot replaces that data.
 */
export class PlaintextPurge {
  readonly #machine: Pick<StateMachine, "state">;
  readonly #clock: Clock;
  /** Log index up to which entries and snapshots have been removed from disk. */
  #purgedUntil: number;
  #searchAtMs = 0;

  /** @param firstEntry Index of the oldest log entry on disk, or of the next entry if there is none. */
  constructor(
    deps: { readonly machine: Pick<StateMachine, "state">; readonly clock: Clock },
    { firstEntry }: { readonly firstEntry: number },
  ) {
    this.#machine = deps.machine;
    this.#clock = deps.clock;
    this.#purgedUntil = firstEntry - 1;
  }

  /** Returns the log index up to which plaintext logins must now be purged from disk, or null if not due. */
  dueIndex(): number | null {
    const { state } = this.#machine;
    const until = loginKeyOf(state)?.clearUntil ?? 0;
    if (until <= this.#purgedUntil) return null;
    const nowMs = this.#clock.monotonicMs();
    if (nowMs < this.#searchAtMs) return null;
    this.#searchAtMs = nowMs + SCAN_INTERVAL_MS;
    return holdsClearLogins(state) ? null : until;
  }

  markPurged(until: number): void {
    this.#purgedUntil = until;
  }
}
