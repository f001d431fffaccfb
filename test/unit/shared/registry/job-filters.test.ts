import { beforeEach, describe, expect, test } from "vitest";

import { nextJobTransition } from "#shared/registry/queries/jobs.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { kindOf, makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";

// Follows the Ganeti design document "Filtering of jobs for the Ganeti job queue".

let log: RegistryLog;

beforeEach(() => {
  log = new RegistryLog();
  log.must(makeCluster(makeMember(1)));
});

type Filter = CommandOf<"job_filter.set">;

function filter(uuid: string, rest: Partial<Filter>): void {
  log.must({ type: "job_filter.set", uuid, priority: 0, predicates: [], action: "pause", ...rest });
}

/** Submits a job that completes immediately or, with `waits`, waits for a host task. */
function submit(name: string, { waits = false, reason = "" } = {}): number {
  const tasks = [{ peer: "peer-1", params: {} }];
  const steps = waits ? [{ do: "hosts" as const, work: "make", timeout_ms: 1000, tasks }] : [];
  const why = [{ source: "gnt:user", text: reason, at: log.state.at }];
  const ops = [{ name, params: { size: 3 }, steps }];
  return Number(log.must({ type: "job.submit", by: "a", uid: null, ops, reason: why })["id"]);
}

const statusOf = (id: number): string | undefined => log.state.jobs.get(id)?.status;

test("a paused job waits until the rule is deleted, without blocking other jobs", () => {
  filter("f", { predicates: [{ of: "opcode", is: ["=", "OP_ID", "SLOW"] }] });
  const slow = submit("SLOW");
  expect([statusOf(slow), statusOf(submit("QUICK"))]).toEqual(["queued", "success"]);
  expect(nextJobTransition(log.state)).toBeNull();
  log.must({ type: "job_filter.delete", uuid: "f" });
  expect(nextJobTransition(log.state)).not.toBeNull();
  log.must({ type: "job.advance" });
  expect(statusOf(slow)).toBe("success");
});

test("a rejected job is canceled and its log names the rule", () => {
  filter("f", { action: "reject", predicates: [{ of: "opcode", is: [">", "size", 2] }] });
  const id = submit("ANY");
  expect(log.state.jobs.get(id)).toMatchObject({
    status: "canceled",
    log: [{ text: "the filter f rejects it" }],
  });
});

test("the queue can be drained for jobs that come after the rule", () => {
  const before = submit("WORK", { waits: true });
  filter("f", { action: "reject", predicates: [{ of: "jobid", is: [">", "id", "watermark"] }] });
  const after = submit("WORK", { waits: true });
  expect([statusOf(before), statusOf(after)]).toEqual(["running", "canceled"]);
});

test("a limit rule caps the number of matching jobs that run", () => {
  filter("f", { action: "limit", most: 2, predicates: [{ of: "opcode", is: ["=", "OP_ID", "COPY"] }] });
  const jobs = [1, 2, 3].map(() => submit("COPY", { waits: true }));
  expect(jobs.map(statusOf)).toEqual(["running", "running", "queued"]);
  expect(statusOf(submit("OTHER", { waits: true }))).toBe("running");
  const [first = 0] = jobs;
  const turn = log.state.jobs.get(first)?.turn ?? 0;
  log.must({ type: "job.report", id: first, turn, task: 0, outcome: { ok: true, result: null } });
  expect(jobs.map(statusOf)).toEqual(["success", "running", "running"]);
});

test("the first matching rule decides", () => {
  filter("b", { priority: 1 });
  filter("a", {
    priority: 0,
    action: "accept",
    predicates: [{ of: "reason", is: ["=~", "reason", "pink"] }],
  });
  filter("c", { priority: 0, action: "continue" });
  expect([statusOf(submit("X", { reason: "maintenance pink bunny" })), statusOf(submit("X"))]).toEqual([
    "success",
    "queued",
  ]);
});

describe("a rule", () => {
  test("with an invalid predicate is rejected", () => {
    const predicates = [{ of: "jobid" as const, is: ["=", "name", 1] }];
    const applied = log.apply({
      type: "job_filter.set",
      uuid: "f",
      priority: 0,
      predicates,
      action: "pause",
    });
    expect(kindOf(applied)).toBe("bad_request");
    expect(kindOf(log.apply({ type: "job_filter.delete", uuid: "f" }))).toBe("not_found");
  });

  test("is evaluated again for a job that reuses a rejected submission's id", () => {
    filter("f", { predicates: [{ of: "opcode", is: ["=", "OP_ID", "BIG"] }] });
    const tasks = Array.from({ length: 1000 }, () => ({ peer: "peer-1", params: { text: "x".repeat(60) } }));
    const big = {
      name: "BIG",
      params: {},
      steps: [{ do: "hosts" as const, work: "w", timeout_ms: 1, tasks }],
    };
    expect(kindOf(log.apply({ type: "job.submit", by: "a", uid: null, ops: [big] }))).toBe("too_large");
    const other = decodeState(encodeState(log.state));
    expect(statusOf(submit("SMALL"))).toBe("success");
    expect(other.nextJobId).toBe(1);
  });
});
