import { expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import { rolesOf } from "#shared/cluster/voters/roles.ts";

/** Returns the initial of each member's role. Members are letters with uids from 1; uppercase means `joining`. */
function roles(what: {
  readonly members: string;
  readonly voters: string;
  readonly leader?: string;
  readonly learners?: string;
  readonly dead?: string;
  readonly failed?: string;
  readonly zones?: string;
  readonly pool?: number;
  readonly drained?: string;
  /** Members pinned as voter candidates; `never` lists those barred from candidacy. */
  readonly always?: string;
  readonly never?: string;
}): string {
  const {
    members,
    voters,
    leader = "a",
    learners = "",
    dead = "",
    failed = "",
    zones = "",
    pool = 10,
    drained = "",
    always = "",
    never = "",
  } = what;
  const found = rolesOf({
    members: members.split("").map((name, i) => ({
      peer: name.toLowerCase(),
      uid: i + 1,
      status: name === name.toLowerCase() ? "active" : "joining",
      failedAt: failed.includes(name) ? epochMs(1) : null,
      rack_id: zones[i] ?? null,
      ...(drained.includes(name) ? { outOfService: "drained" } : {}),
      ...(always.includes(name) ? { candidacy: "always" } : {}),
      ...(never.includes(name) ? { candidacy: "never" } : {}),
    })),
    config: { voters: voters.split(""), learners: learners.split("") },
    leader,
    isAlive: (peer) => !dead.includes(peer),
    poolSize: pool,
  });
  return members
    .split("")
    .map((name) => found.get(name.toLowerCase())?.[0] ?? "?")
    .join("");
}

// In the expected roles, `l` means leader in the first position (member `a`) and learner elsewhere.
test.each([
  ["non-voters are standbys", { members: "abcde", voters: "abc" }, "lvvss"],
  [
    "drained or barred members are learners",
    { members: "abcde", voters: "abc", drained: "d", never: "e" },
    "lvvll",
  ],
  [
    "a pinned candidate is a standby even in a full pool",
    { members: "abcde", voters: "abc", pool: 3, always: "e" },
    "lvvls",
  ],
  ["members beyond the pool are learners", { members: "abcdef", voters: "abc", pool: 4 }, "lvvsll"],
  ["a pool of two: one voter, one standby", { members: "abc", voters: "a", pool: 2 }, "lsl"],
  ["a pool that is smaller than the voters", { members: "abcd", voters: "abc", pool: 1 }, "lvvl"],
  [
    "joining, failed and dead members are ineligible",
    { members: "abcDef", voters: "abc", failed: "e", dead: "f" },
    "lvvlll",
  ],
  [
    "a member catching up is the first standby",
    { members: "abcde", voters: "abc", learners: "e", pool: 4 },
    "lvvls",
  ],
  [
    "standbys come from the zones with the fewest voters",
    { members: "abcde", voters: "abc", zones: "xyzxw", pool: 4 },
    "lvvls",
  ],
  ["a dead voter stays a voter", { members: "abc", voters: "abc", dead: "c" }, "lvv"],
])("%s", (_what, input, expected) => {
  expect(roles(input)).toBe(expected);
});

test("without a leader, every voter has the voter role", () => {
  expect(roles({ members: "abcd", voters: "abc", leader: "" })).toBe("vvvs");
});
