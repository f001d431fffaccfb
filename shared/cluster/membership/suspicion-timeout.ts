import type { MemberId } from "#shared/lib/ids.ts";

export const PROBE_PERIOD_MS = 1000;

/**
 * Longest pause tolerated from a healthy agent, at any cluster size. Measured stalls: 0.6 s in event loops, 1 s on a
 * busy core.
 */
const PAUSE_MS = 3000;
/**
 * Extra suspicion time per factor of ten in cluster size, for gossip to reach the suspect and return. Gossiping to 3
 * members every 200 ms spreads up to fourfold per round, so 0.35 s each way; the rest allows for loss. memberlist uses
 * four probe periods per factor of ten in total: 8 s for 100 members, versus 5 s here.
 */
const GOSSIP_MS_PER_DECADE = 1000;
/** Maximum over minimum suspicion timeout: β in Lifeguard (Dadgar et al., DSN-W 2018), section IV-B. */
const CEILING_FACTOR = 6;
/** Independent confirmations that minimize the suspicion timeout (memberlist's `SuspicionMult - 2`). */
const CONFIRMATIONS = 2;

/** Returns how many confirmations of a suspicion to expect; 0 if the cluster is too small to provide them. */
export function expectedConfirmations(members: number): number {
  return members - 2 < CONFIRMATIONS ? 0 : CONFIRMATIONS;
}

/**
 * Returns how long a suspect has to refute before it is declared dead.
 *
 * Gossip takes O(log members) rounds, so the timeout grows accordingly. A single accuser may itself be slow, so the
 * timeout starts at its maximum and shrinks with each independent confirmation (Lifeguard, section IV-B). A lost
 * connection halves it.
 */
export function suspicionMs(given: {
  readonly members: number;
  /** Number of members that confirmed the suspicion, besides the first accuser. */
  readonly confirmations: number;
  readonly connectionLost: boolean;
}): number {
  const floor = PAUSE_MS + GOSSIP_MS_PER_DECADE * Math.log10(given.members);
  const ceiling = floor * CEILING_FACTOR;
  const expected = expectedConfirmations(given.members);
  const shrunk = expected === 0 ? 1 : Math.log(given.confirmations + 1) / Math.log(expected + 1);
  const wait = Math.max(floor, ceiling - (ceiling - floor) * shrunk);
  return Math.ceil(given.connectionLost ? wait / 2 : wait);
}

export class Suspicion {
  /** The member that first raised the suspicion. */
  readonly accuser: MemberId;
  readonly #accusers = new Set<MemberId>();
  #sinceMs: number;

  constructor(accuser: MemberId, nowMs: number) {
    this.accuser = accuser;
    this.#accusers.add(accuser);
    this.#sinceMs = nowMs;
  }

  /** Confirms a suspicion. Returns true if that is new and shortens the timeout, and so should be gossiped. */
  confirm(accuser: MemberId, members: number): boolean {
    if (this.#accusers.has(accuser) || this.confirmations >= expectedConfirmations(members)) return false;
    this.#accusers.add(accuser);
    return true;
  }

  get confirmations(): number {
    return this.#accusers.size - 1;
  }

  /** Extends the suspicion timeout by the length of a local stall, during which no refutation could arrive. */
  postpone(byMs: number): void {
    this.#sinceMs += byMs;
  }

  expired(nowMs: number, members: number, connectionLost: boolean): boolean {
    return (
      nowMs - this.#sinceMs >= suspicionMs({ members, confirmations: this.confirmations, connectionLost })
    );
  }
}
