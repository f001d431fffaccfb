import { expect, test } from "vitest";

import { PeerDiscovery, type DiscoveryMethod } from "#agent/cluster/mesh/peer-discovery.ts";
import { Prng } from "#shared/lib/prng.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

/** Creates a peer finder with one stub search that records when it runs and pauses. */
function createFinder(look: () => Promise<void> = () => Promise.resolve()) {
  const clock = new FakeClock();
  const looks: number[] = [];
  const state = { missing: true, rests: 0 };
  const search: DiscoveryMethod = {
    discover: () => {
      looks.push(clock.monotonicMs());
      return look();
    },
    suspend: () => void (state.rests += 1),
  };
  const finder = new PeerDiscovery(
    { clock, log: new RecordingLog(), prng: new Prng(1), hasMissingPeers: () => state.missing },
    { searches: [search] },
  );
  finder.start();
  return { clock, looks, state, finder };
}

test("searches promptly at first, then backs off to at most 30 s", async () => {
  const { clock, looks, finder } = createFinder();
  await clock.advance(300_000);
  finder[Symbol.dispose]();
  expect(looks[0]).toBeLessThanOrEqual(1000);
  const gaps = looks.slice(1).map((at, i) => at - (looks[i] ?? 0));
  expect(Math.max(...gaps)).toBeLessThanOrEqual(30_000);
  expect(Math.min(...gaps.slice(-5))).toBeGreaterThanOrEqual(15_000);
});

test("pauses while no peer is missing, and resumes when woken or on the next poll", async () => {
  const { clock, looks, state, finder } = createFinder();
  await clock.advance(120_000);
  state.missing = false;
  await clock.advance(60_000);
  const [before, sinceMs] = [looks.length, clock.monotonicMs()];
  expect(state.rests).toBeGreaterThan(0);
  await clock.advance(60_000);
  expect(looks).toHaveLength(before);
  state.missing = true;
  finder.wake();
  await clock.advance(2000);
  expect(looks.length).toBeGreaterThan(before);
  expect((looks[before] ?? 0) - sinceMs).toBeLessThanOrEqual(61_000);

  state.missing = false;
  await clock.advance(60_000);
  const countBeforeMissing = looks.length;
  state.missing = true;
  await clock.advance(11_000);
  finder[Symbol.dispose]();
  expect(looks.length).toBeGreaterThan(countBeforeMissing);
});

test("keeps searching after a failure, and stops when disposed", async () => {
  const { clock, looks, state, finder } = createFinder(() => Promise.reject(new Error("no network")));
  await clock.advance(10_000);
  expect(looks.length).toBeGreaterThan(1);
  finder[Symbol.dispose]();
  expect(state.rests).toBe(1);
  const before = looks.length;
  await clock.advance(100_000);
  expect(looks).toHaveLength(before);
});
