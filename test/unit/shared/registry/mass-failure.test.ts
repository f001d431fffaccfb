import { expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import { massFailureOf } from "#shared/registry/queries/mass-failure.ts";
import type { Member } from "#shared/registry/records/member.ts";

const AT = epochMs(1_800_000_000_000);
const HOSTS: Readonly<Record<string, Partial<Member>>> = {
  u: {},
  s: {},
  m: { failedAt: epochMs(AT - 1000) },
  o: { failedAt: epochMs(AT - 3_600_000) },
  d: { outOfService: "drained" },
};

// One letter per host: up, just silent, just marked as failed, failed an hour ago, drained and switched off.
test.each([
  ["uus", null],
  ["uuss", null],
  ["ddds", null],
  ["uuddds", null],
  ["uuoos", null],
  ["uusss", { count: 3, total: 5, replacementsMax: 1 }],
  ["uuummss", { count: 4, total: 7, replacementsMax: 1 }],
  ["uuoosss", { count: 3, total: 5, replacementsMax: 1 }],
  ["uuoooos", { count: 4, total: 7, replacementsMax: 1 }],
  ["u".repeat(25) + "s".repeat(26), { count: 26, total: 51, replacementsMax: 3 }],
])("the hosts %s are in the mass failure %o", (letters, expected) => {
  const members = new Map(
    Array.from(letters, (letter, index) => {
      const peer = `${letter}${index}`;
      return [peer, { peer, status: "active", failedAt: null, ...HOSTS[letter] } as Member];
    }),
  );
  const failure = massFailureOf({ members, at: AT }, (peer) => !peer.startsWith("u"));
  const { silent = [], total, replacementsMax } = failure ?? {};
  expect(failure && { count: silent.length, total, replacementsMax }).toEqual(expected);
});
