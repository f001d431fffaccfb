import { expect, test } from "vitest";

import { clockOffsetMs } from "#shared/cluster/bootstrap/clock-offset.ts";

/**
 * Returns the clock-sync timestamps for a joining host whose clock is `ahead` ms fast, given both one-way delays and
 * the remote processing time.
 */
function readings(ahead: number, there: number, processingMs: number, back: number) {
  const serverReceivedAt = 50_000 + there;
  const serverSentAt = serverReceivedAt + processingMs;
  return {
    clientSentAt: 50_000 + ahead,
    serverReceivedAt,
    serverSentAt,
    clientReceivedAt: serverSentAt + back + ahead,
  };
}

test.each([
  [0, 0, 0, 0, 0],
  [6000, 20, 0, 20, 6000],
  [-6000, 20, 5, 20, -6000],
  [0, 800, 3000, 800, 0],
  [5000, 100, 10, 0, 4950],
])(
  "RFC 5905, section 8: ahead %i ms, delays %i/%i/%i ms → %i",
  (ahead, there, processingMs, back, offset) => {
    expect(clockOffsetMs(readings(ahead, there, processingMs, back))).toBe(offset);
  },
);
