import { backoffMs } from "#shared/lib/backoff.ts";

/** What happens within this time after a message is batched into the next one. */
const GAP_MS = 30_000;
/** After a burst of this many messages, one is sent per `SUSTAINED_GAP_MS`. */
const BURST_MAX = 10;
const SUSTAINED_GAP_MS = 300_000;
const RETRY_MS = 15_000;
const RETRY_MS_MAX = 300_000;

/** When the next message may be sent. Times are monotonic. */
export interface Pace {
  readonly nextMs: number;
  /** When the whole burst is available again. */
  readonly restedMs: number;
  readonly failures: number;
}

export const RESTED: Pace = { nextMs: -Infinity, restedMs: -Infinity, failures: 0 };

export function afterMessage(pace: Pace, nowMs: number): Pace {
  const restedMs = Math.max(pace.restedMs, nowMs) + SUSTAINED_GAP_MS;
  const nextMs = Math.max(nowMs + GAP_MS, restedMs - (BURST_MAX - 1) * SUSTAINED_GAP_MS);
  return { nextMs, restedMs, failures: 0 };
}

export function afterFailure(pace: Pace, nowMs: number): Pace {
  const nextMs = nowMs + backoffMs(pace.failures, RETRY_MS, RETRY_MS_MAX);
  return { ...pace, nextMs, failures: pace.failures + 1 };
}
