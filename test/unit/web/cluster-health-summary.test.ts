import { expect, test } from "vitest";

import type { LiveHost, LiveSnapshot } from "#shared/contract/dashboard.ts";
import type { Issue } from "#shared/contract/issues-and-diagnostics.ts";
import { summarizeHealth } from "#web/data/formatting.ts";

/** Builds a dashboard cluster status with one letter per voter. Uppercase voters are dead; `a` is the leader. */
function pictureOf(letters: string, more: Partial<LiveSnapshot> = {}): LiveSnapshot {
  const voters = letters.toLowerCase().split("");
  const hosts = voters.map(
    (name) => ({ name, liveness: letters.includes(name) ? "alive" : "dead" }) as LiveHost,
  );
  const user = { name: "eve", role: "viewer" } as const;
  return {
    cluster: "c",
    host: "a",
    user,
    leader: "a",
    quorum: true,
    voters,
    hosts,
    has_topology: false,
    issues: [],
    more: 0,
    ...more,
  };
}

const warning = { kind: "clock_off", severity: "warning" } as Issue;

test.each([
  [
    pictureOf("a"),
    "good",
    "The cluster is healthy",
    "1 of 1 voter is reachable, and a is the leader. With three hosts in service",
  ],
  [pictureOf("abcde"), "good", "The cluster is healthy", "survives the loss of any 2 voters."],
  [pictureOf("abcdE"), "warn", "e is not responding", "survives the loss of any one voter."],
  [pictureOf("abcDE"), "warn", "d and e are not responding", "If one more voter fails"],
  [pictureOf("abcdEFG"), "warn", "3 hosts are not responding", "If one more voter fails"],
  [
    pictureOf("abCDE"),
    "bad",
    "The cluster has no quorum",
    "2 of 5 voters are reachable, and a quorum requires 3.",
  ],
  [pictureOf("abCD"), "bad", "The cluster has no quorum", "a quorum requires 3."],
  [pictureOf("abc", { leader: null, quorum: false }), "warn", "The cluster has no leader", "election"],
  [pictureOf("abc", { issues: [warning], more: 2 }), "warn", "3 issues need attention", "a is the leader"],
])("summarizes cluster health in plain language (case %#)", (picture, tone, title, text) => {
  expect(summarizeHealth(picture)).toEqual({ tone, title, text: expect.stringContaining(text) });
});
