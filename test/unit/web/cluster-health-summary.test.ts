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
    issues: [],
    more: 0,
    ...more,
  };
}

const warning = { kind: "clock_off", severity: "warning" } as Issue;

test.each([
  [pictureOf("a"), "good", "All is well", "1 of 1 voter answers, and a leads. With three hosts"],
  [pictureOf("abcde"), "good", "All is well", "survives the loss of any 2."],
  [pictureOf("abcdE"), "warn", "e does not answer", "survives the loss of any one."],
  [pictureOf("abcDE"), "warn", "d and e do not answer", "If one more is lost"],
  [pictureOf("abcdEFG"), "warn", "3 hosts do not answer", "If one more is lost"],
  [pictureOf("abCDE"), "bad", "The cluster has no majority", "2 of 5 voters answer, and a majority takes 3."],
  [pictureOf("abCD"), "bad", "The cluster has no majority", "a majority takes 3."],
  [pictureOf("abc", { leader: null, quorum: false }), "warn", "No host leads right now", "electing"],
  [pictureOf("abc", { issues: [warning], more: 2 }), "warn", "3 things need attention", "a leads"],
])("summarizes cluster health in plain language (case %#)", (picture, tone, title, text) => {
  expect(summarizeHealth(picture)).toEqual({ tone, title, text: expect.stringContaining(text) });
});
