import { expect, test } from "vitest";

import { FactsChangeFilter, publishDelayMs } from "#agent/host/inventory/facts-publish-throttle.ts";
import type { HostFacts, LiveFacts } from "#shared/model/host-facts.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";

const MIB = 1024 * 1024;
const GIB = 1024 * MIB;

function facts(live: { memory?: number; disk?: number | null } & Partial<LiveFacts> = {}): HostFacts {
  const { memory = 10 * GIB, disk = 100 * GIB, ...rest } = live;
  return makeFacts({
    static: { memory_total: 16 * GIB },
    live: {
      memory_free: memory,
      uptime_s: 10,
      storage: [
        {
          kind: "persistent",
          path: "/p",
          size: 200 * GIB,
          free: disk,
          filesystem: null,
          device: null,
          mount_point: null,
          rotational: null,
        },
      ],
      ...rest,
    },
  });
}

const AT_ONCE = 0;
const IF_IT_LASTS = 60_000;
const NEVER = Infinity;

test("does not publish changes in time or load", () => {
  const later = { ...facts({ load: [9, 9, 9], uptime_s: 20 }), collected_at_ms: 2 };
  expect(publishDelayMs(facts(), later)).toBe(NEVER);
});

test.each([
  ["memory down less than 5%", { memory: 9.6 * GIB }, NEVER],
  ["memory down more than 5%", { memory: 9.4 * GIB }, IF_IT_LASTS],
  ["memory up more than 5%", { memory: 10.6 * GIB }, IF_IT_LASTS],
  ["memory down more than half", { memory: 4.9 * GIB }, AT_ONCE],
  ["disk down less than 5%", { disk: 96 * GIB }, NEVER],
  ["disk down more than 5%", { disk: 94 * GIB }, IF_IT_LASTS],
  ["disk no longer known", { disk: null }, AT_ONCE],
  ["the clock has lost its source", { clock: { synchronized: false, source: null } }, AT_ONCE],
] as const)("%s", (_, live, afterMs) => {
  expect(publishDelayMs(facts(), facts(live))).toBe(afterMs);
});

test("when space is low, publishes a change of 64 MiB or a drop by half", () => {
  const published = facts({ disk: 200 * MIB });
  expect(publishDelayMs(published, facts({ disk: 140 * MIB }))).toBe(NEVER);
  expect(publishDelayMs(published, facts({ disk: 130 * MIB }))).toBe(IF_IT_LASTS);
  expect(publishDelayMs(facts({ disk: 20 * MIB }), facts({ disk: 11 * MIB }))).toBe(NEVER);
  expect(publishDelayMs(facts({ disk: 20 * MIB }), facts({ disk: 9 * MIB }))).toBe(AT_ONCE);
});

test("publishes a change in static facts immediately", () => {
  const base = facts();
  expect(publishDelayMs(base, { ...base, static: { ...base.static, memory_total: 8 * GIB } })).toBe(AT_ONCE);
});

test("publishes previously unknown disk space immediately, even if zero", () => {
  expect(publishDelayMs(facts({ disk: null }), facts({ disk: 0 }))).toBe(AT_ONCE);
});

test("publishes a stale probe only if it stays stale", () => {
  const filter = new FactsChangeFilter();
  const late = { ...facts(), stale: ["storage"] };
  expect(filter.take(facts(), 0)).toBe(true);
  expect([filter.take(late, 10_000), filter.take(facts(), 20_000)]).toEqual([false, false]);
  // A probe that stays stale is published once; its recovery is published immediately.
  const published = [30_000, 60_000, 90_000, 100_000, 170_000].map((atMs) => filter.take(late, atMs));
  expect(published).toEqual([false, false, true, false, false]);
  expect(filter.take(facts(), 171_000)).toBe(true);
});

test("ignores fluctuating memory and publishes a steady decline at most once a minute", () => {
  const filter = new FactsChangeFilter();
  expect(filter.take(facts(), 0)).toBe(true);
  for (let atMs = 10_000; atMs < 600_000; atMs += 10_000) {
    expect(filter.take(facts({ memory: (atMs % 20_000 === 0 ? 10 : 8) * GIB }), atMs)).toBe(false);
  }
  let published = 0;
  for (let i = 0; i < 60; i += 1) {
    if (filter.take(facts({ disk: (100 - i) * GIB }), 600_000 + i * 10_000)) published += 1;
  }
  expect(published).toBeGreaterThanOrEqual(4);
  expect(published).toBeLessThanOrEqual(10);
});
