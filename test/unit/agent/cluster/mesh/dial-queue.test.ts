import { setImmediate as turnOfLoop } from "node:timers/promises";
import { expect, test, vi } from "vitest";

import { DialQueue, dialsFirst, type DialSlot } from "#agent/cluster/mesh/dial-queue.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

/** Queues several dials at once. Returns the admitted dials with their slots, in order of admission. */
async function enqueueAll(
  queue: DialQueue,
  calls: readonly boolean[],
): Promise<{ inside: [number, DialSlot][] }> {
  const inside: [number, DialSlot][] = [];
  for (const [i, isFirst] of calls.entries())
    void queue.acquire(isFirst).then((turn) => inside.push([i, turn]));
  await turnOfLoop();
  return { inside };
}

test("exactly one agent of a pair dials first, and each does so in about half of its pairs", () => {
  const ids = Array.from(
    { length: 58 * 4 },
    (_, i) => `12D3Koo${String(i * 7919).padStart(7, "0")}${i.toString(36).at(-1)}`,
  );
  for (const self of ids.slice(0, 40)) {
    const others = ids.filter((id) => id !== self);
    const first = others.filter((other) => dialsFirst(self, other));
    for (const other of others) expect(dialsFirst(other, self)).toBe(!first.includes(other));
    expect(first.length).toBeGreaterThan(others.length * 0.3);
    expect(first.length).toBeLessThan(others.length * 0.7);
  }
});

test("admits four dials at once and prioritizes peers that this agent dials first", async () => {
  const queue = new DialQueue({ clock: new FakeClock() });
  const { inside } = await enqueueAll(queue, [false, false, true, true, false, true, false, true]);
  expect(inside.map(([i]) => i)).toEqual([0, 1, 2, 3]);
  for (let left = 0; left < 4; left += 1) {
    const turn = inside[left]?.[1];
    turn?.[Symbol.dispose]();
    turn?.[Symbol.dispose](); // Disposing twice frees only one slot.
    await turnOfLoop();
  }
  expect(inside.map(([i]) => i)).toEqual([0, 1, 2, 3, 5, 7, 4, 6]);
});

test("a dial to an unresponsive host frees its slot, but a slow handshake does not", async () => {
  using _real = { [Symbol.dispose]: () => vi.useRealTimers() };
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  const clock = new FakeClock();
  const { inside } = await enqueueAll(new DialQueue({ clock }), [true, true, true, true, true, true]);
  for (const [, turn] of inside.slice(0, 3)) turn.markConnected();
  await clock.advance(3000);
  vi.advanceTimersByTime(3000);
  await turnOfLoop();
  expect(inside.map(([i]) => i)).toEqual([0, 1, 2, 3, 4]);
  expect(inside.map(([, { busyMs }]) => busyMs)).toEqual([3000, 3000, 3000, 0, 0]);
});
