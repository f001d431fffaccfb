import { describe, expect, test } from "vitest";

import { ChangeFeed } from "#agent/api/native/change-feed.ts";
import { EVENT_QUEUE_MAX } from "#shared/lib/limits.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { Change } from "#shared/registry/state.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";

/** A registry whose listeners the test calls itself. */
class ScriptedRegistry extends LocalRegistry {
  emitChanges: (changes: readonly Change[]) => void = () => undefined;
  reset: (index: number) => void = () => undefined;

  override onChange(listener: (changes: readonly Change[]) => void): Disposable {
    this.emitChanges = listener;
    return { [Symbol.dispose]: () => undefined };
  }

  override onReset(listener?: (index: number) => void): Disposable {
    if (listener !== undefined) this.reset = listener;
    return { [Symbol.dispose]: () => undefined };
  }

  apply(index: number, ids: readonly string[] = ["x"]): void {
    this.state.index = index;
    this.emitChanges(ids.map((id) => ({ index, at: epochMs(index), topic: "zones", op: "set", id })));
  }
}

function startFeed(): { readonly registry: ScriptedRegistry; readonly feed: ChangeFeed } {
  const registry = new ScriptedRegistry();
  registry.state.index = 10;
  const feed = new ChangeFeed({ registry });
  feed.start();
  return { registry, feed };
}

describe("ChangeFeed", () => {
  test("returns changes after an index in order, skipping indexes without changes", () => {
    const { registry, feed } = startFeed();
    for (const index of [11, 14, 15]) registry.apply(index);
    const received: number[] = [];
    for (let at = 10, next = feed.next(at); next; next = feed.next(at)) received.push((at = next.index));
    expect(received).toEqual([11, 14, 15]);
    expect(feed.next(12)?.index).toBe(14);
    expect(feed.next(15)).toBe(undefined);
    expect(feed.next(99)).toBe(undefined);
  });

  test("changes of one index stay together", () => {
    const { registry, feed } = startFeed();
    registry.apply(11, ["a", "b"]);
    expect(feed.next(10)?.changes.map(({ id }) => id)).toEqual(["a", "b"]);
  });

  test("returns null for an index from before the feed started", () => {
    const { feed } = startFeed();
    expect([feed.next(9), feed.next(10)]).toEqual([null, undefined]);
  });

  test("retains exactly `EVENT_QUEUE_MAX` entries", () => {
    const { registry, feed } = startFeed();
    for (let i = 1; i <= EVENT_QUEUE_MAX + 1; i += 1) registry.apply(10 + i);
    expect(feed.next(10)).toBe(null);
    expect(feed.next(11)?.index).toBe(12);
  });

  test("after a snapshot, returns only later changes", () => {
    const { registry, feed } = startFeed();
    registry.apply(11);
    registry.state.index = 50;
    registry.reset(50);
    expect([feed.next(11), feed.next(49), feed.next(50)]).toEqual([null, null, undefined]);
    registry.apply(51);
    expect(feed.next(50)?.index).toBe(51);
  });

  test("notifies listeners until they unsubscribe", () => {
    const { registry, feed } = startFeed();
    let received = 0;
    const subscription = feed.onAdvance(() => (received += 1));
    registry.apply(11);
    registry.reset(12);
    subscription[Symbol.dispose]();
    registry.apply(13);
    expect(received).toBe(2);
  });
});
