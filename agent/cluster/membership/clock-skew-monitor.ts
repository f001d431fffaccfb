import type { Log } from "#agent/ports/log.ts";
import type { MemberId } from "#shared/lib/ids.ts";

import type { RoundTrip } from "./round-trip-times.ts";

/**
 * Clock offset that indicates different time sources: NTP stays within 10 ms on a LAN and 100 ms over the internet. The
 * protocol does not depend on clocks, but registry timestamps come from the leader and joins are refused at 5 s. The
 * measurement error of half the round trip (RFC 5905, section 8), which is large on a busy host, is subtracted first.
 */
const ALARM_MS = 250;
/** Offset below which the clock alarm clears. The hysteresis prevents repeated warnings. */
const CLEAR_MS = 200;
/** Samples required for a clock alarm, since one response queued for 500 ms appears as a 250 ms offset. */
const SAMPLES_MIN = 3;

/** Logs when the clock skew to a peer exceeds the threshold, and when it recovers. */
export class ClockSkewMonitor {
  readonly #log: Log;
  readonly #alarming = new Set<MemberId>();

  constructor(deps: { readonly log: Log }) {
    this.#log = deps.log;
  }

  /** Takes the current offset, which changes as soon as the local clock is set, before the next `check`. */
  isAlarming(peer: MemberId, offsetMs: number): boolean {
    return this.#alarming.has(peer) && Math.abs(offsetMs) >= CLEAR_MS;
  }

  check(
    who: { readonly peer: MemberId; readonly member: string | undefined },
    { offsetMs, rttMs, samples }: RoundTrip,
  ): void {
    const fields = { ...who, offset_ms: Math.round(offsetMs), rtt_ms: Math.round(rttMs) };
    if (this.#alarming.has(who.peer)) {
      if (Math.abs(offsetMs) >= CLEAR_MS) return;
      this.#alarming.delete(who.peer);
      this.#log.info(fields, "clock skew to a peer is back within the limit");
    } else if (samples >= SAMPLES_MIN && Math.abs(offsetMs) - rttMs / 2 >= ALARM_MS) {
      this.#alarming.add(who.peer);
      this.#log.warn(fields, "large clock skew to a peer; check time synchronization on both hosts");
    }
  }

  retainOnly(peers: ReadonlySet<MemberId>): void {
    for (const peer of this.#alarming) if (!peers.has(peer)) this.#alarming.delete(peer);
  }
}
