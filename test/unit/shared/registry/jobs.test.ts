import { beforeEach, describe, expect, test } from "vitest";

import { jobCommand, type JobSpec, type StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { JOB_CHARS_MAX, JOBS_CHARS_MAX, JOBS_LIVE_MAX, JOBS_MAX } from "#shared/registry/limits.ts";
import { nextJobTransition } from "#shared/registry/queries/jobs.ts";
import { hasEnded, type Job, type TaskOutcome } from "#shared/registry/records/job.ts";
import { loginOf } from "#shared/registry/permissions.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { kindOf, makeCluster, makeMember, RegistryLog, VERIFIER } from "#test/support/registry-log.ts";

const ADMIN = "admin@example.com";

let log: RegistryLog;

beforeEach(() => {
  log = new RegistryLog();
  log.must(makeCluster(makeMember(1)));
  log.must({ type: "member.add", member: makeMember(2) });
});

type Spec = Omit<JobSpec, "ops"> & { readonly steps?: readonly StepSpec[]; readonly ops?: JobSpec["ops"] };

const zone = (name: string): Command => ({ type: "zone.create", name });
const commands = (...all: readonly Command[]): StepSpec => ({ do: "commands", commands: all });
/** A job step that runs until its host reports an outcome. */
const hostStep: StepSpec = {
  do: "hosts",
  work: "make",
  timeout_ms: 1000,
  tasks: [{ peer: "peer-1", params: {} }],
};

function commandOf({ steps = [], ...spec }: Spec): Command {
  return jobCommand({ ops: [{ name: "TEST", params: {}, steps }], ...spec }, { name: ADMIN });
}

function submit(spec: Spec): number {
  return Number(log.must(commandOf(spec))["id"]);
}

function job(id: number): Job {
  const found = log.state.jobs.get(id);
  if (found === undefined) throw new Error(`there is no job ${id}`);
  return found;
}

const statuses = (...ids: readonly number[]): string[] => ids.map((id) => job(id).status);
const zones = (): string[] => [...log.state.zones.values()].map(({ name }) => name).sort();

/** Reports the outcome of a host task. */
function report(id: number, outcome: TaskOutcome = { ok: true, result: null }, task = 0): void {
  log.must({ type: "job.report", id, turn: job(id).turn, task, outcome });
}

describe("a job that only changes the registry", () => {
  test("is submitted, run and finished in one entry", () => {
    const { index } = log.state;
    const id = submit({ steps: [commands(zone("a"), zone("b"))] });
    expect(log.state.index).toBe(index + 1);
    expect(job(id)).toMatchObject({ id: 1, status: "success", by: ADMIN, endedAt: log.state.at });
    expect(job(id).ops).toEqual([
      { name: "TEST", params: {}, status: "success", result: [{ id: 1 }, { id: 2 }], error: null, steps: [] },
    ]);
    expect(zones()).toEqual(["a", "b"]);
  });

  test("changes nothing and records the error if one command is rejected", () => {
    const { nextZoneId } = log.state;
    const id = submit({
      steps: [commands(zone("a"), { type: "zones.set_weights", weights: { 1: {} } }, zone("a"))],
    });
    expect(job(id).status).toBe("error");
    expect(job(id).ops[0]?.error).toEqual({ kind: "zone_exists", facts: { name: "a" } });
    expect(zones()).toEqual([]);
    expect(log.state).toMatchObject({ nextZoneId, weights: {} });
    expect([...log.state.versions.keys()].filter((key) => key.startsWith("zones/"))).toEqual([]);
    expect(invariantViolations(log.state)).toEqual([]);
  });

  test("stops at the failing operation and keeps earlier operations' effects", () => {
    const op = (name: string) => ({ name, params: {}, steps: [commands(zone(name))] });
    const id = submit({ ops: [op("a"), op("a"), op("b")] });
    const { ops } = job(id);
    expect(ops.map(({ status }) => status)).toEqual(["success", "error", "error"]);
    expect(ops.map(({ error }) => error?.kind ?? null)).toEqual([null, "zone_exists", null]);
    expect(zones()).toEqual(["a"]);
  });

  test("takes its result from an `answer` step", () => {
    const id = submit({ steps: [commands(zone("a")), { do: "answer", result: "new name" }] });
    expect(job(id).ops[0]?.result).toBe("new name");
  });

  test("may not contain secret-bearing or internal commands", () => {
    const forbidden: readonly Command[] = [
      { type: "user.create", name: "x", role: "admin", verifier: VERIFIER },
      { type: "level.raise", to: 3 },
      { type: "job.cancel", id: 1 },
    ];
    for (const one of forbidden)
      expect(kindOf(log.apply(commandOf({ steps: [commands(one)] }))), one.type).toBe("bad_request");
  });

  test("is refused when a command in it is malformed", () => {
    const bad = { type: "zone.create", name: 7 } as unknown as Command;
    const { result } = log.apply(commandOf({ steps: [commands(zone("a"), bad)] }));
    expect(result).toMatchObject({ refusal: { facts: { field: "command 1 of the job.name" } } });
  });

  test("changes nothing in a dry run, but accounts for earlier commands", () => {
    const steps = [commands(zone("a")), commands(zone("b")), hostStep];
    expect(job(submit({ steps, dry_run: true }))).toMatchObject({
      status: "success",
      ops: [{ result: null }],
    });
    const twice = submit({ steps: [commands(zone("a")), commands(zone("a"))], dry_run: true });
    expect(job(twice).ops[0]?.error?.kind).toBe("zone_exists");
    expect([zones(), log.state.nextZoneId, statuses(twice)]).toEqual([[], 1, ["error"]]);
  });
});

describe("waiting jobs", () => {
  test("start only if their dependencies end with a required status", () => {
    const first = submit({ steps: [hostStep] });
    const on = (...desired: readonly ("success" | "error")[]) =>
      submit({
        steps: [commands(zone(`on ${desired.join()}`))],
        depends: [{ job: first, statuses: [...desired] }],
      });
    const [good, bad, any] = [on("success"), on("error"), on()] as const;
    expect(statuses(good, bad, any)).toEqual(["waiting", "waiting", "waiting"]);
    report(first);
    expect(statuses(first, good, bad, any)).toEqual(["success", "success", "error", "success"]);
    const reason = `job ${first}, on which it depends, ended with success`;
    expect(job(bad).ops[0]?.error?.facts).toMatchObject({ reason });
    expect(zones()).toEqual(["on ", "on success"]);
  });

  test("are canceled transitively when a dependency is canceled", () => {
    const first = submit({ steps: [hostStep], locks: [{ object: "a" }] });
    const second = submit({ steps: [hostStep], locks: [{ object: "a" }] });
    const third = submit({ depends: [{ job: second, statuses: ["success"] }] });
    const fourth = submit({ depends: [{ job: third, statuses: ["success"] }] });
    expect(log.must({ type: "job.cancel", id: second })).toEqual({ status: "canceled" });
    expect(statuses(first, second, third, fourth)).toEqual(["running", "canceled", "canceled", "canceled"]);
  });

  test("fail if a dependency is unknown", () => {
    const id = submit({ depends: [{ job: 99, statuses: [] }] });
    expect(job(id).ops[0]?.error?.facts).toMatchObject({
      reason: "job 99, on which it depends, is not known",
    });
  });

  test("acquire locks in queue order, and shared locks concurrently", () => {
    const exclusive = [{ object: "x" }];
    const shared = [{ object: "x", shared: true }];
    const readers = [
      submit({ steps: [hostStep], locks: shared }),
      submit({ steps: [hostStep], locks: shared }),
    ];
    const writer = submit({ steps: [hostStep], locks: exclusive });
    const late = submit({ steps: [hostStep], locks: shared });
    const urgent = submit({ steps: [hostStep], locks: exclusive, priority: -5 });
    const other = submit({ steps: [hostStep], locks: [{ object: "y" }] });
    expect(statuses(...readers, writer, late, urgent, other)).toEqual([
      "running",
      "running",
      "waiting",
      "waiting",
      "waiting",
      "running",
    ]);
    for (const reader of readers) report(reader);
    expect(statuses(urgent, writer, late)).toEqual(["running", "waiting", "waiting"]);
    report(urgent);
    expect(statuses(writer, late)).toEqual(["running", "waiting"]);
    report(writer);
    expect(statuses(late)).toEqual(["running"]);
  });

  test("resume on job.advance once a condition holds, and fail if it never can", () => {
    const until = (name: string, never: string): StepSpec => ({
      do: "until",
      timeout_ms: 1000,
      conditions: [{ topic: "zones", id: "1", is: { field: "name", in: [name], never: [never] } }],
    });
    const [good, bad, slow] = [
      submit({ steps: [until("a", "b")] }),
      submit({ steps: [until("b", "a")] }),
      submit({ steps: [until("c", "c")] }),
    ];
    expect(nextJobTransition(log.state)).toBeNull();
    log.must(zone("a"));
    expect(nextJobTransition(log.state)?.job.id).toBe(good);
    log.must({ type: "job.advance" });
    expect(statuses(good, bad, slow)).toEqual(["success", "error", "running"]);
    expect(nextJobTransition(log.state)).toBeNull();
    log.must({ type: "job.expire", id: slow, turn: 1 });
    expect(statuses(slow)).toEqual(["error"]);
  });

  test("fail if their user has lost write permission", () => {
    log.must({ type: "user.create", name: "eve", role: "admin", verifier: VERIFIER });
    const eve = log.state.users.get("eve");
    if (eve === undefined) throw new Error("there is no eve");
    const ops = [{ name: "TEST", params: {}, steps: [hostStep, commands(zone("a"))] }];
    const { id } = log.must(jobCommand({ ops }, { name: "eve", login: loginOf(eve) }));
    log.must({ type: "user.update", name: "eve", role: "viewer" });
    report(Number(id));
    expect(job(Number(id)).ops[0]?.error).toEqual({ kind: "forbidden", facts: { needs: "write" } });
    expect(zones()).toEqual([]);
  });
});

describe("a step for hosts", () => {
  const both: StepSpec = { ...hostStep, tasks: [1, 2].map((n) => ({ peer: `peer-${n}`, params: {} })) };

  test("runs on all hosts concurrently and returns each result", () => {
    const id = submit({ steps: [both] });
    report(id, { ok: true, result: "b" }, 1);
    expect(statuses(id)).toEqual(["running"]);
    report(id, { ok: true, result: "a" });
    expect(job(id)).toMatchObject({ status: "success", ops: [{ result: ["a", "b"] }] });
  });

  test("ignores duplicate reports and reports for an earlier step", () => {
    const id = submit({ steps: [both, both] });
    report(id);
    report(id, { ok: false, error: null });
    report(id, { ok: true, result: null }, 1);
    expect(job(id)).toMatchObject({ turn: 2, status: "running" });
    log.must({ type: "job.report", id, turn: 1, task: 0, outcome: { ok: true, result: null } });
    expect(job(id).ops[0]?.steps[0]).toMatchObject({ tasks: [{ outcome: null }, { outcome: null }] });
  });

  test("does not wait for a host that was removed", () => {
    const id = submit({ steps: [both] });
    report(id);
    log.must({ type: "member.remove", peer: "peer-2" });
    log.must({ type: "job.advance" });
    expect(job(id).ops[0]?.error).toEqual({ kind: "member_not_found", facts: { peer: "peer-2" } });
  });

  test("delays cancellation until each host has reported or failed", () => {
    const id = submit({ steps: [both, commands(zone("a"))] });
    expect(log.must({ type: "job.cancel", id })).toEqual({ status: "canceling" });
    report(id);
    expect(statuses(id)).toEqual(["canceling"]);
    log.must({ type: "member.activate", peer: "peer-2" });
    log.must({ type: "member.set_failed", peer: "peer-2", failed: true });
    log.must({ type: "job.advance" });
    expect([statuses(id), zones()]).toEqual([["canceled"], []]);
    expect(log.must({ type: "job.cancel", id })).toEqual({ status: "canceled" });
  });
});

describe("bounds", () => {
  test("rejects a job as overloaded when the queue is full", () => {
    for (let n = 0; n < JOBS_LIVE_MAX; n += 1) submit({ steps: [hostStep], locks: [{ object: "a" }] });
    expect(kindOf(log.apply(commandOf({})))).toBe("overloaded");
    expect(kindOf(log.apply({ type: "job.cancel", id: 99_999 }))).toBe("not_found");
    report(1);
    expect(kindOf(log.apply(commandOf({})))).toBeNull();
  });

  test("work beyond one entry's budget continues in later entries", () => {
    const first = submit({ steps: [hostStep] });
    const depends = [{ job: first, statuses: [] }];
    const many = Array.from({ length: 400 }, (_, n) => submit({ steps: [commands(zone(`z${n}`))], depends }));
    report(first);
    const done = (): number => many.filter((id) => hasEnded(job(id))).length;
    expect(done()).toBeGreaterThan(0);
    expect(done()).toBeLessThan(400);
    while (nextJobTransition(log.state) !== null) log.must({ type: "job.advance" });
    expect(done()).toBe(400);
    expect(zones().length).toBe(400);
  });

  test("evicts the oldest finished jobs but keeps unfinished ones", () => {
    const first = submit({ steps: [hostStep] });
    for (let n = 0; n < JOBS_MAX; n += 1) submit({});
    const { jobs } = log.state;
    expect([jobs.size, jobs.has(first), jobs.has(2), jobs.has(3)]).toEqual([JOBS_MAX, true, false, true]);
  });

  test("a full archive of large jobs stays small, and its snapshot gives the same state", () => {
    const params = Object.fromEntries(Array.from({ length: 14 }, (_, n) => [`p${n}`, "x".repeat(1000)]));
    for (let n = 0; n < 600; n += 1) submit({ ops: [{ name: "TEST", params, steps: [] }] });
    const text = encodeState(log.state);
    expect(text.length).toBeGreaterThan(JOBS_CHARS_MAX / 2);
    expect(text.length).toBeLessThan(JOBS_CHARS_MAX * 1.2);
    expect(decodeState(text)).toEqual(log.state);
  });

  test("an oversized job is accepted only if it completes immediately", () => {
    const cfg = Array.from({ length: 200 }, (_, n) => ({
      type: "group.create" as const,
      uuid: `g${n}`,
      name: `g${n}`,
      tags: Array.from({ length: 10 }, (_tag, i) => `${i}`.repeat(60)),
    }));
    const steps = [commands(...cfg)];
    expect(JSON.stringify(steps).length).toBeGreaterThan(JOB_CHARS_MAX);
    expect(statuses(submit({ steps }))).toEqual(["success"]);
    const busy = submit({ steps: [hostStep] });
    const late = commandOf({ steps, depends: [{ job: busy, statuses: [] }] });
    expect(kindOf(log.apply(late))).toBe("too_large");
  });
});
