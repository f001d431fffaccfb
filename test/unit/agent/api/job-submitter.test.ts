import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ApiJobs } from "#agent/api/job-submitter.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { JOB_WAIT_MS_MAX } from "#shared/lib/limits.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { commandsOver, LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

const LONG_STEP: StepSpec = {
  do: "hosts",
  work: "make",
  timeout_ms: 60_000,
  tasks: [{ peer: "peer-1", params: {} }],
};
const by = { name: "admin", role: "admin" } as const;

let clock: FakeClock;
let registry: LocalRegistry;
let jobs: ApiJobs;
beforeEach(async () => {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  jobs = new ApiJobs({
    registry,
    clock,
    membership: new FakeMembership("me"),
    commands: commandsOver(registry),
  });
  jobs.start();
  await registry.submit(makeCluster(makeMember(1)), { by: "agent" });
});
afterEach(() => jobs[Symbol.dispose]());

const submit = (...steps: readonly StepSpec[]): Promise<number> =>
  jobs.submit({ ops: [{ name: "TEST", params: {}, steps }] }, { by });

function wait(id: number, isRelevantChange: (job: Job) => boolean = () => false): Promise<Job | null> {
  return jobs.wait(id, isRelevantChange, { by, signal: new AbortController().signal });
}

const report = (id: number, more: object): Promise<unknown> =>
  registry.submit({ type: "job.report", id, turn: 1, task: 0, ...more }, { by: "agent" });

describe("waiting for a job", () => {
  test("returns immediately for a finished or unknown job", async () => {
    expect(await wait(await submit())).toMatchObject({ status: "success" });
    expect(await wait(7)).toBeNull();
  });

  test("returns only on a change that matches the predicate", async () => {
    const id = await submit(LONG_STEP);
    const waiting = wait(id, ({ logged }) => logged > 1);
    let isOver = false;
    void waiting.finally(() => {
      isOver = true;
    });
    await report(id, { log: ["one"] });
    await clock.advance(1000);
    expect(isOver).toBe(false);
    await report(id, { log: ["two"] });
    expect((await waiting)?.log.map(({ text }) => text)).toEqual(["one", "two"]);
  });

  test("returns the job's current state after ten seconds", async () => {
    const id = await submit(LONG_STEP);
    const waiting = wait(id);
    await clock.advance(JOB_WAIT_MS_MAX + 200);
    expect(await waiting).toMatchObject({ status: "running" });
  });

  test("ends when the server closes or the client disconnects", async () => {
    const id = await submit(LONG_STEP);
    const waiting = wait(id);
    const caller = new AbortController();
    const dropped = jobs.wait(id, () => false, { by, signal: caller.signal });
    caller.abort();
    await expect(dropped).rejects.toThrow();
    jobs[Symbol.dispose]();
    expect(await waiting).toMatchObject({ status: "running" });
  });
});

test("cancels a job; a rejected command fails the job, not the submit call", async () => {
  const id = await submit(LONG_STEP);
  expect(await jobs.cancel(id, { by })).toBe("canceling");
  await expect(jobs.cancel(99, { by })).rejects.toMatchObject({ kind: "not_found" });
  const bad = await submit({ do: "commands", commands: [{ type: "zone.delete", id: 1 }] });
  expect(await wait(bad)).toMatchObject({ status: "error" });
});
