import { describe, expect, test } from "vitest";

import { PROXY_CONNECTIONS_MAX, PROXY_SHARE_FACTOR } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { rateLimitKeyOf } from "#shared/lib/rate-limit-key.ts";

/** Takes every slot available to the caller and returns the release callbacks. */
function fill(shares: FairShareLimiter, caller: string): Array<() => void> {
  const releases: Array<() => void> = [];
  for (let release = shares.take(caller); release !== null; release = shares.take(caller))
    releases.push(release);
  return releases;
}

describe("fair sharing of slots", () => {
  test("each caller gets half of the remaining slots, leaving some for new callers", () => {
    const shares = new FairShareLimiter(100);
    expect(["a", "b", "c"].map((caller) => fill(shares, caller).length)).toEqual([50, 25, 13]);
    expect(shares.hasCapacity("a")).toBe(false);
    expect(shares.hasCapacity("d")).toBe(true);
    expect(shares.take("d")).not.toBeNull();
  });

  test("never exceeds the total capacity", () => {
    const shares = new FairShareLimiter(3);
    const releases = ["a", "b", "c", "d"].map((caller) => shares.take(caller));
    expect(releases.map((release) => release !== null)).toEqual([true, true, true, false]);
    releases[0]?.();
    expect(shares.hasCapacity("d")).toBe(true);
  });

  test("releasing a slot is idempotent", () => {
    const shares = new FairShareLimiter(4);
    const [first] = fill(shares, "a");
    first?.();
    first?.();
    expect(fill(shares, "a")).toHaveLength(1);
  });
});

test.each([
  ["10.0.0.1", "10.0.0.1"],
  ["::ffff:10.0.0.1", "10.0.0.1"],
  ["::ffff:a00:1", "10.0.0.1"],
  ["64:ff9b::10.0.0.1", "64:ff9b::/64"],
  ["::1", "::/64"],
  ["2001:db8::1", "2001:db8::/64"],
  ["2001:0db8:1:2:3:4:5:6", "2001:db8:1:2::/64"],
  ["2001:db8:1:2::", "2001:db8:1:2::/64"],
  ["fe80::1%eth0", "fe80::/64"],
  ["fe80::1%br-lan.7", "fe80::/64"],
  ["", ""],
])("%s is counted as %s", (address, source) => {
  expect(rateLimitKeyOf(address)).toBe(source);
});

test("one application host gets 16,384 proxy connections, and others still get in", () => {
  const slots = new FairShareLimiter(PROXY_CONNECTIONS_MAX, PROXY_SHARE_FACTOR);
  while (slots.hasCapacity("busy")) slots.take("busy");
  expect([slots.taken, slots.hasCapacity("other")]).toEqual([16_384, true]);
});
