import { expect, test } from "vitest";

import { knownKeyRefusal, type KnownKey } from "#shared/cluster/bootstrap/duplicate-key-refusal.ts";
import { epochMs } from "#shared/lib/time.ts";

const owner = { uid: 4, name: "h4", addr: "10.0.0.4", status: "active", failedAt: null } as const;
const joining = { ...owner, status: "joining" } as const;
const quiet = { isResponsive: false, votes: false };

test.each<[string, KnownKey]>([
  ["an unknown key", { ...quiet, owner: null }],
  ["a member whose first join was interrupted", { ...quiet, owner: joining }],
])("%s may join", (_what, key) => {
  expect(knownKeyRefusal(key)).toBeNull();
});

test.each<[string, KnownKey, string | RegExp]>([
  [
    "a clone of a live member",
    { owner, isResponsive: true, votes: true },
    /h4 \(uid 4\) at 10\.0\.0\.4, is alive and has the same key.*join under a unique name$/,
  ],
  ["a clone of a joining member", { owner: joining, isResponsive: true, votes: false }, /has the same key/],
  [
    "a member without its store",
    { ...quiet, owner },
    /the key of h4 \(uid 4\), but not its data.*`muster join HOST --uid 4`.*, once `muster members` shows h4 as failed$/,
  ],
  [
    "a failed member without its store",
    { ...quiet, owner: { ...owner, failedAt: epochMs(1) } },
    /`muster join HOST --uid 4` \(API field: node\.identity\.uid\)$/,
  ],
  ["a rejoining voter", { owner: joining, isResponsive: false, votes: true }, /the key of h4/],
  ["a voter without a record", { owner: null, isResponsive: false, votes: true }, /the key of a voter/],
])("%s is rejected with instructions", (_what, key, message) => {
  const refusal = knownKeyRefusal(key);
  expect(refusal?.message).toMatch(message);
  expect(refusal?.message).toContain("stop the agent on this host, move its data directory away");
});
