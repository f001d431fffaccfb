import { expect, test } from "vitest";

import { SendWindow } from "#agent/cluster/mesh/stream-window.ts";
import { epochMs } from "#shared/lib/time.ts";

const FRAME_BYTES = 8192;
const [MEASURED_FROM_MS, END_MS] = [30_000, 50_000];

/** Runs senders that start at intervals of two seconds, through one bottleneck with an unlimited queue. */
function simulate(megabits: number, roundTripMs: number, count: number) {
  const frameMs = (8 * FRAME_BYTES) / (1000 * megabits);
  let [nowMs, freeAtMs, busyMs, queueMsMax] = [0, 0, 0, 0];
  const senders = Array.from({ length: count }, () => ({
    window: new SendWindow({ now: () => epochMs(nowMs) }),
    frames: [] as { sentMs: number; ackMs: number; inFlight: number }[],
  }));
  for (; nowMs < END_MS; nowMs += 1) {
    for (const { window, frames } of senders.slice(0, Math.ceil(nowMs / 2000))) {
      for (; frames[0] && frames[0].ackMs <= nowMs; frames.shift())
        window.acknowledge(FRAME_BYTES, nowMs - frames[0].sentMs, frames[0].inFlight);
      while (frames.length * FRAME_BYTES < window.bytes && freeAtMs < END_MS + 1000) {
        freeAtMs = Math.max(freeAtMs, nowMs) + frameMs;
        frames.push({
          sentMs: nowMs,
          ackMs: freeAtMs + roundTripMs,
          inFlight: (frames.length + 1) * FRAME_BYTES,
        });
      }
    }
    if (nowMs < MEASURED_FROM_MS || freeAtMs <= nowMs) continue;
    busyMs += 1;
    queueMsMax = Math.max(queueMsMax, freeAtMs - nowMs);
  }
  return { utilization: busyMs / (END_MS - MEASURED_FROM_MS), queueMsMax };
}

test.each([
  [10, 1, 1],
  [100, 20, 1],
  [100, 20, 10],
  [20, 200, 1],
])("fills %i Mbit/s at a round trip of %i ms with %i senders, and keeps the queue short", (...link) => {
  const { utilization, queueMsMax } = simulate(...link);
  expect(utilization).toBeGreaterThan(0.9);
  // After a pause, a whole window enters the queue at once.
  expect(queueMsMax).toBeLessThan(link[1] + 80);
});
