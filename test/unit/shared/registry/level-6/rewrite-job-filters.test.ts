import { expect, test } from "vitest";

import { matchingJobFilter } from "#shared/registry/queries/job-filters.ts";
import { atSupportedLevel } from "#shared/registry/raise-copy.ts";
import { raiseTo, withOlderHosts } from "#test/support/level-6-log.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

/** Returns a log at level 6 with a filter that rejects the jobs whose operation satisfies `is`. */
function rejecting(is: unknown): RegistryLog {
  const log = withOlderHosts(1);
  log.must({
    type: "job_filter.set",
    uuid: "f",
    priority: 0,
    predicates: [{ of: "opcode", is }],
    action: "reject",
  });
  return log;
}

function rewritten(is: unknown): unknown {
  return atSupportedLevel(rejecting(is).state).jobFilters.get("f")?.predicates[0]?.is;
}

/** Whether the log's rules reject a job with this text, and whether today's query agrees. */
function verdictsOn(log: RegistryLog, text: string): readonly boolean[] {
  const ops = [{ name: "X", params: { text }, steps: [] }];
  const job = log.state.jobs.get(Number(log.must({ type: "job.submit", by: "a", uid: null, ops })["id"]));
  return job === undefined ? [] : [job.status === "canceled", matchingJobFilter(log.state, job) !== null];
}

test.each([
  "",
  "pink",
  "^OP_(?:INSTANCE|NODE)_.*?$",
  "[^a-z0-9_-]{2,8}\\.\\d+",
  "[]\\w.-]{3,}|(a{2}){0,3}",
  7,
])("the ordinary pattern %j stays as it is", (pattern) => {
  expect(rewritten(["=~", "text", pattern])).toEqual(["=~", "text", pattern]);
});

test.each([
  ["a\\sb", "a\u00A0b", "a\u200Bb"],
  ["^\\S$", "a", "\v"],
  ["^[\\S]$", "\u200B", "\u3000"],
  ["[[:digit:]]", "d]", "1"],
  ["[\\.-z]", "-", "a"],
  ["^[+-\\]$", "A", "]"],
  ["^[\u0080-\uFFFF]$", "😀", "a"],
  ["\\é", "é", "e"],
  ["{2}", "{2}", "2"],
  ["^a{2}{3}$", "aa{3}", "aaaaaa"],
  ["^a{02}$", "aa", "a{02}"],
  ["^(x{64}){20,21}$", "x".repeat(64 * 21), "x".repeat(64 * 22)],
  [`^${"(".repeat(20)}a{0}${"){64}".repeat(20)}b`, "b", "ab"],
])("%j keeps its meaning before and after the raise", (pattern, matching, other) => {
  for (const level of [6, 7]) {
    // Each level gets its own log, because a filter's compiled patterns are cached.
    const log = rejecting(["&", ["!", ["!", ["|", ["=~", "text", pattern]]]]]);
    raiseTo(log, level);
    expect(verdictsOn(log, matching), `level ${level}`).toEqual([true, true]);
    expect(verdictsOn(log, other), `level ${level}`).toEqual([false, false]);
  }
});

test("a value that looks like a query is not rewritten", () => {
  const query = ["=", "text", ["=~", "text", "\\s"]];
  expect(rewritten(query)).toEqual(query);
});
