import { isDeepStrictEqual } from "node:util";

import type { Delegation, FailsafeLeases } from "#shared/databases/ha/failsafe-renewer.ts";

/** One database's channel to the failsafe leases of its host's watchdog. */
export interface FailsafeChannel extends AsyncDisposable {
  /**
   * Resolves once no watchdog acts on an earlier delegation any more, if necessary by killing it. Rejects if even that
   * fails. One call at a time.
   */
  delegate(delegation: Delegation | null): Promise<FailsafeLeases>;
}

/** Keeps the watchdog's delegation for one database current, and remembers what the watchdog has confirmed. */
export class FailsafeDelegate {
  readonly #channel: FailsafeChannel;
  readonly #onConfirmed: () => void;
  #desired: Delegation | null = null;
  /** The delegation that the watchdog has confirmed, and its leases at that time. */
  #confirmed: (FailsafeLeases & { readonly delegation: Delegation | null }) | null = null;
  #sending: Promise<void> | null = null;
  #isDue = false;

  /** @param onConfirmed Called when `refusesBelow` has changed. */
  constructor(channel: FailsafeChannel, onConfirmed: () => void) {
    this.#channel = channel;
    this.#onConfirmed = onConfirmed;
  }

  /** The term before which no primary gets another grant from this host. Null if the watchdog has no delegation. */
  get refusesBelow(): number | null {
    if (this.#desired === null) return null;
    const confirmed = this.#confirmed?.delegation;
    return confirmed?.replicaset === this.#desired.replicaset ? confirmed.term : 0;
  }

  /** Whether the watchdog may still grant a lease to a primary that this host knows to be replaced. */
  get isBehind(): boolean {
    return (this.refusesBelow ?? 0) < (this.#desired?.term ?? 0);
  }

  /** Whether a grant was unexpired as far as the watchdog has reported. Final for the terms that it refuses. */
  hasGranted(nowMs: number): boolean {
    return nowMs < (this.#confirmed?.grantedUntilMs ?? 0);
  }

  /** Sends the delegation in the background, if it has changed. */
  set(delegation: Delegation | null): void {
    if (isDeepStrictEqual(delegation, this.#desired) && !this.#isDue) return;
    this.#desired = delegation;
    this.refresh();
  }

  /** Sends the delegation and fetches the watchdog's latest grant, in the background. */
  refresh(): void {
    this.#send().catch(() => {});
  }

  /** Resolves once the watchdog follows the latest delegation. */
  async flush(): Promise<void> {
    await (this.#isDue ? this.#send() : this.#sending);
  }

  /** Returns the expiry of the lease that the watchdog has obtained for this primary, or 0. */
  async heldUntilMs(term: number): Promise<number> {
    if (this.#desired?.primary?.term !== term) return 0;
    await this.#send();
    return this.#confirmed?.delegation?.primary?.term === term ? this.#confirmed.heldUntilMs : 0;
  }

  #send(): Promise<void> {
    this.#isDue = true;
    return (this.#sending ??= this.#sendAll());
  }

  async #sendAll(): Promise<void> {
    try {
      while (this.#isDue) {
        this.#isDue = false;
        const delegation = this.#desired;
        const { grantedUntilMs, heldUntilMs } = await this.#channel.delegate(delegation);
        const before = this.refusesBelow;
        const latestMs = Math.max(grantedUntilMs, this.#confirmed?.grantedUntilMs ?? 0);
        this.#confirmed = { delegation, heldUntilMs, grantedUntilMs: latestMs };
        if (this.refusesBelow !== before) this.#onConfirmed();
      }
    } catch (error) {
      this.#isDue = true;
      throw error;
    } finally {
      this.#sending = null;
    }
  }
}
