import { expect, test } from "vitest";

import { DialBackoff } from "#agent/cluster/mesh/dial-backoff.ts";
import { Prng } from "#shared/lib/prng.ts";

test("doubles the delay from 50 ms to 30 s with jitter, and starts over after a reset", () => {
  const backOff = new DialBackoff({ prng: new Prng(7) });
  for (let failures = 0; failures < 5000; failures += 1) {
    const full = Math.min(30_000, 50 * 2 ** failures);
    const wait = backOff.next();
    expect(wait).toBeGreaterThanOrEqual(full / 2);
    expect(wait).toBeLessThanOrEqual(full);
  }
  expect(backOff.longest()).toBeGreaterThanOrEqual(15_000);
  expect(backOff.headStart()).toBeLessThanOrEqual(500);
  expect(backOff.medium()).toBeLessThanOrEqual(10_000);
  backOff.reset();
  expect(backOff.next()).toBeLessThanOrEqual(50);
});

test("after a timeout, waits at least half as long as the attempt took", () => {
  const backOff = new DialBackoff({ prng: new Prng(7) });
  for (let i = 0; i < 5; i += 1) {
    const wait = backOff.next(3000);
    expect(wait).toBeGreaterThanOrEqual(1500);
    expect(wait).toBeLessThanOrEqual(3000);
  }
});
