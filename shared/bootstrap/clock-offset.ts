/** Timestamps of one request and response, in epoch milliseconds, each by that side's own clock. */
export interface ClockReadings {
  readonly sentAt: number;
  readonly heardAt: number;
  readonly askedAt: number;
  readonly gotAt: number;
}

/**
 * Returns how far the client's clock is ahead of the server's (negative if behind), accurate to half the round trip.
 * This is NTP's `theta` (RFC 5905, section 8) from the server's perspective.
 */
export function clockOffsetMs({ sentAt, heardAt, askedAt, gotAt }: ClockReadings): number {
  return Math.round((sentAt - heardAt + (gotAt - askedAt)) / 2);
}
