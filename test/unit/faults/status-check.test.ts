import { expect, test } from "vitest";

import { checkStatus, type StatusSample } from "#test/faults/netns/databases/status-check.ts";

/** One time per second, in milliseconds, from one second to another. */
const seconds = (from: number, to: number) =>
  Array.from({ length: to - from + 1 }, (_, i) => (from + i) * 1000);

/** Samples one agent for a minute. `subject` is critical during the given seconds. */
function status(subject: string, from: number, to: number): StatusSample[] {
  const issue = { kind: "any", severity: "critical", subject, summary: subject } as const;
  return seconds(0, 60).map((ms) => ({
    agent: "a",
    fromMs: ms,
    toMs: ms,
    issues: ms >= from * 1000 && ms <= to * 1000 ? [issue] : [],
  }));
}

const OUTAGE = [{ subject: "shop", successesMs: [...seconds(0, 10), ...seconds(30, 60)] }];

test.each([
  ["in time", status("shop", 26, 43), []],
  ["as a replica", status("shop on a", 26, 43), []],
  ["too late", status("shop", 27, 43), [26]],
  ["for too long", status("shop", 26, 44), [44]],
  ["under another name", status("shop2", 26, 43), [26, 27]],
])("checks an outage that status names %s", (_how, samples, wrongAt) => {
  expect(checkStatus(OUTAGE, samples, 0).wrong.map(({ atMs }) => atMs / 1000)).toEqual(wrongAt);
});

test("requires nothing while only some of a subject's clients succeed", () => {
  const probes = [
    { subject: "shop", successesMs: seconds(0, 60) },
    { subject: "shop", successesMs: [] },
  ];
  expect(checkStatus(probes, status("shop", 30, 60), 0)).toEqual({ wrong: [], outages: new Map(), calm: 0 });
});
