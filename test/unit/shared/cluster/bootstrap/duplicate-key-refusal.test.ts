import { expect, test } from "vitest";

import { knownKeyRefusal, type KnownKey } from "#shared/cluster/bootstrap/duplicate-key-refusal.ts";
import { epochMs } from "#shared/lib/time.ts";

const owner = { uid: 4, name: "h4", addr: "10.0.0.4", status: "active", failedAt: null } as const;
const joining = { ...owner, status: "joining" } as const;
const quiet = { isResponsive: false, votes: false };

test.each<[string, KnownKey]>([
  ["a key that nobody knows", { ...quiet, owner: null }],
  ["that of a member whose first join broke off", { ...quiet, owner: joining }],
])("%s may join", (_what, key) => {
  expect(knownKeyRefusal(key)).toBeNull();
});

test.each<[string, KnownKey, string | RegExp]>([
  [
    "a copy of a member that is alive",
    { owner, isResponsive: true, votes: true },
    /h4 \(node 4\) at 10\.0\.0\.4, is alive and has the same key.*join under a name of its own$/,
  ],
  ["a copy of one that is joining", { owner: joining, isResponsive: true, votes: false }, /has the same key/],
  [
    "a member without its store",
    { ...quiet, owner },
    /the key of h4 \(node 4\), but not what h4 had stored.*`muster join HOST --uid 4`.*, once `muster members` calls h4 failed$/,
  ],
  [
    "a failed member without its store",
    { ...quiet, owner: { ...owner, failedAt: epochMs(1) } },
    /`muster join HOST --uid 4` \(node\.identity\.uid\)$/,
  ],
  ["a voter that is joining anew", { owner: joining, isResponsive: false, votes: true }, /the key of h4/],
  ["a voter without a record", { owner: null, isResponsive: false, votes: true }, /the key of a voter/],
])("%s is rejected with instructions", (_what, key, message) => {
  const refusal = knownKeyRefusal(key);
  expect(refusal?.message).toMatch(message);
  expect(refusal?.message).toContain("stop the agent here, move its data folder away");
});
