/** Timestamps of one request and response, in epoch milliseconds, each by that side's own clock. */
export interface ClockReadings {
  readonly clientSentAt: number;
  readonly serverReceivedAt: number;
  readonly serverSentAt: number;
  readonly clientReceivedAt: number;
}

/**
 * Returns how far the client's clock is ahead of the server's (negative if behind), accurate to half the round trip.
 * This is NTP's `theta` (RFC 5905, section 8) from the server's perspective.
 */
export function clockOffsetMs({
  clientSentAt,
  serverReceivedAt,
  serverSentAt,
  clientReceivedAt,
}: ClockReadings): number {
  return Math.round((clientSentAt - serverReceivedAt + (clientReceivedAt - serverSentAt)) / 2);
}
