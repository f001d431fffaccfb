import { describe, expect, test } from "vitest";

import { FORWARDED_CONNECTIONS_MAX, FORWARDED_SHARE_FACTOR } from "#shared/lib/limits.ts";
import { Shares } from "#shared/lib/shares.ts";
import { sourceOfAddress } from "#shared/lib/source.ts";

/** Takes every slot available to the caller and returns the release callbacks. */
function fill(shares: Shares, caller: string): Array<() => void> {
  const places: Array<() => void> = [];
  for (let place = shares.take(caller); place !== null; place = shares.take(caller)) places.push(place);
  return places;
}

describe("fair sharing of slots", () => {
  test("each caller gets half of the remaining slots, leaving some for new callers", () => {
    const shares = new Shares(100);
    expect(["a", "b", "c"].map((caller) => fill(shares, caller).length)).toEqual([50, 25, 13]);
    expect(shares.hasRoom("a")).toBe(false);
    expect(shares.hasRoom("d")).toBe(true);
    expect(shares.take("d")).not.toBeNull();
  });

  test("never exceeds the total capacity", () => {
    const shares = new Shares(3);
    const places = ["a", "b", "c", "d"].map((caller) => shares.take(caller));
    expect(places.map((place) => place !== null)).toEqual([true, true, true, false]);
    places[0]?.();
    expect(shares.hasRoom("d")).toBe(true);
  });

  test("releasing a slot is idempotent", () => {
    const shares = new Shares(4);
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
  ["64:ff9b::10.0.0.1", "64:ff9b:0:0::/64"],
  ["::1", "0:0:0:0::/64"],
  ["2001:db8::1", "2001:db8:0:0::/64"],
  ["2001:0db8:1:2:3:4:5:6", "2001:db8:1:2::/64"],
  ["2001:db8:1:2::", "2001:db8:1:2::/64"],
  ["fe80::1%eth0", "fe80:0:0:0::/64"],
])("%s is counted as %s", (address, source) => {
  expect(sourceOfAddress(address)).toBe(source);
});

test("one application host gets 16,384 proxy connections, and others still get in", () => {
  const slots = new Shares(FORWARDED_CONNECTIONS_MAX, FORWARDED_SHARE_FACTOR);
  while (slots.hasRoom("busy")) slots.take("busy");
  expect([slots.taken, slots.hasRoom("other")]).toEqual([16_384, true]);
});
