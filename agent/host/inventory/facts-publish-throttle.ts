import type { HostFacts } from "#shared/model/host-facts.ts";

/** Changes in free space below this size, or below `FREE_RATIO_MIN` of the published value, are noise. */
const FREE_BYTES_MIN = 64 * 1024 * 1024;
const FREE_RATIO_MIN = 0.05;

/**
 * How long a change in free space or a stale probe must persist before it is published. Suppresses transients and
 * limits a fluctuating host to one report per period.
 */
const DEBOUNCE_MS = 60_000;

/**
 * Interval at which unchanged host facts are republished. Each report costs every agent about 4 kB: with 1,000 hosts, 1
 * kB/s at one hour and 13 kB/s at five minutes. In between, a live host's free memory and space are close to the
 * published values.
 */
const REPUBLISH_INTERVAL_MS = 3_600_000;

/**
 * Decides when to publish this host's facts. Publishing every change would send each host an update from every other
 * one every few seconds.
 */
export class FactsChangeFilter {
  #published: { readonly facts: HostFacts; readonly atMs: number } | null = null;
  /** When this host's facts began to differ from the published ones; null while they match. */
  #differSinceMs: number | null = null;

  /** Returns whether to publish these facts now, and if so marks them published. `atMs` is monotonic time. */
  take(facts: HostFacts, atMs: number): boolean {
    if (this.#published !== null && atMs - this.#published.atMs < REPUBLISH_INTERVAL_MS) {
      const afterMs = publishDelayMs(this.#published.facts, facts);
      this.#differSinceMs = afterMs === Infinity ? null : (this.#differSinceMs ?? atMs);
      if (this.#differSinceMs === null || atMs - this.#differSinceMs < afterMs) return false;
    }
    this.#published = { facts, atMs };
    this.#differSinceMs = null;
    return true;
  }
}

/**
 * Returns how long a change in facts must persist before it is published: 0 for rarely changing facts, Infinity for
 * noisy ones such as load and uptime.
 */
export function publishDelayMs(published: HostFacts, now: HostFacts): number {
  if (steadyPart(published) !== steadyPart(now)) return 0;
  // Publish host facts at once when a stale probe recovers; a newly stale probe has no new data yet.
  if (published.stale.some((name) => !now.stale.includes(name))) return 0;
  const free = freeOf(now);
  const changes = freeOf(published).map((before, i) => classifyChange(before, free[i] ?? 0));
  if (changes.includes("halved")) return 0;
  return changes.includes("moved") || now.stale.length > published.stale.length ? DEBOUNCE_MS : Infinity;
}

/** Classifies a change in free space. Halving always counts, as small changes matter near exhaustion. */
function classifyChange(before: number, now: number): "halved" | "moved" | "near" {
  if (now < before / 2) return "halved";
  return Math.abs(now - before) > Math.max(FREE_BYTES_MIN, before * FREE_RATIO_MIN) ? "moved" : "near";
}

/** Returns free memory, then free space per storage path. Unknown is 0; `steadyPart` keeps the distinction. */
function freeOf({ live }: HostFacts): readonly number[] {
  return [live.memory_free, ...live.storage.map(({ free }) => free ?? 0)];
}

function steadyPart({ static: fixed, live }: HostFacts): string {
  const storage = live.storage.map((path) => ({ ...path, free: path.free === null ? null : 0 }));
  return JSON.stringify([fixed, storage, live.clock]);
}
